# The pods need permission to see which pods are behind a Service. If you set the strategy's Source,
# package strategy/kubernetes lists the rules that you need instead.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: web
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: web-nodes
rules:
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices]
    verbs: [list, watch]
  # This rule is only for cluster.WithLease.
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [get, create, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: web-nodes
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: web-nodes
subjects:
  - kind: ServiceAccount
    name: web
