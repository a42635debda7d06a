# Floating addresses for LoadBalancer Services. Choose unused ones of the nodes' subnet, outside of its DHCP range.
apiVersion: metallb.io/v1beta1
kind: IPAddressPool
metadata: {name: lan, namespace: metallb-system}
spec:
  addresses: [172.30.0.200-172.30.0.209]
---
apiVersion: metallb.io/v1beta1
kind: L2Advertisement
metadata: {name: lan, namespace: metallb-system}
spec:
  ipAddressPools: [lan]
