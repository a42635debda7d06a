# The name server of the global zones, behind a load balancer of one member. See docs/federation/global-names.md.
apiVersion: v1
kind: ServiceAccount
metadata: {namespace: kube-system, name: quorate-federation-dns}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: quorate-federation-dns}
rules: [{apiGroups: [federation.quorate.io], resources: [globalnames], verbs: [list, watch]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: quorate-federation-dns}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: quorate-federation-dns}
subjects: [{kind: ServiceAccount, namespace: kube-system, name: quorate-federation-dns}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {namespace: kube-system, name: quorate-federation-dns}
spec:
  replicas: 2
  selector: {matchLabels: {app.kubernetes.io/name: quorate-federation-dns}}
  template:
    metadata: {labels: {app.kubernetes.io/name: quorate-federation-dns}}
    spec:
      serviceAccountName: quorate-federation-dns
      containers:
      - name: dns
        image: localhost/quorate:latest
        imagePullPolicy: IfNotPresent
        args: [federation, dns, --listen, "0.0.0.0:5353"]
        readinessProbe: {tcpSocket: {port: 5353}}
        resources: {requests: {cpu: 10m, memory: 32Mi}}
        securityContext:
          runAsNonRoot: true
          runAsUser: 65532
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities: {drop: [ALL]}
          seccompProfile: {type: RuntimeDefault}
---
apiVersion: v1
kind: Service
metadata: {namespace: kube-system, name: quorate-federation-dns}
spec:
  type: LoadBalancer
  # Routing by region needs the resolver's address.
  externalTrafficPolicy: Local
  selector: {app.kubernetes.io/name: quorate-federation-dns}
  ports:
  - {name: udp, protocol: UDP, port: 53, targetPort: 5353}
  - {name: tcp, protocol: TCP, port: 53, targetPort: 5353}
