# README.md says how to build the program first.
FROM scratch
COPY node /node
# A number, because runAsNonRoot can't check a name.
USER 65532:65532
EXPOSE 4370
ENTRYPOINT ["/node"]
