# The pods find each other through this Service. Use a separate one for client traffic.
apiVersion: v1
kind: Service
metadata:
  name: web-nodes
spec:
  # Headless: pods connect to each other, not to a shared address.
  clusterIP: None
  # Pods must find each other before they're ready.
  publishNotReadyAddresses: true
  selector:
    cluster: web
  ports:
    - name: cluster
      port: 4370
---
# When machines are drained, evict one pod at a time. Keep the label off your Jobs, because Kubernetes refuses
# evictions if this budget selects a Job's pod, even a finished one.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: web
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      cluster: web
