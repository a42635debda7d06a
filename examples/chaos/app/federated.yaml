# For a hub: divides the namespace's replicas between two clusters, and exports the Service to all.
apiVersion: federation.quorate.io/v1alpha1
kind: Placement
metadata: {name: shop}
spec:
  clusters: {names: [eu, us]}
  strategy: Divide
  failover: {after: 10s}
---
apiVersion: multicluster.x-k8s.io/v1beta1
kind: ServiceExport
metadata: {name: web}
