# README.md says how to build the programs first.
FROM scratch
COPY bin/kubernetes /node
# For "cluster doctor".
COPY bin/cluster /cluster
# A number, because runAsNonRoot can't check a name.
USER 65532:65532
# The mesh, the probe, and the metrics.
EXPOSE 4370 8080 9464
ENTRYPOINT ["/node"]
