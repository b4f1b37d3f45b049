# The pods find each other through this service. If they also serve users, give them a
# second service for that.
apiVersion: v1
kind: Service
metadata:
  name: web-nodes
spec:
  # Headless: pods connect to each other, not to a shared address.
  clusterIP: None
  # Publish pods that aren't ready. Otherwise pods whose readiness waits for the cluster
  # never find each other, and names such as web-0.web-nodes don't resolve in time.
  publishNotReadyAddresses: true
  selector:
    cluster: web
  ports:
    - name: cluster
      port: 4370
---
# When machines are drained, one pod leaves at a time, so a singleton keeps its majority.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: web
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      cluster: web
