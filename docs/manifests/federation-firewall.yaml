# Serves the node ports of exports in an upstream Kubernetes member, to the fleet alone. See docs/federation/services.md.
apiVersion: v1
kind: ServiceAccount
metadata: {namespace: kube-system, name: quorate-federation-firewall}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: quorate-federation-firewall}
rules:
- {apiGroups: [""], resources: [services], verbs: [list, watch]}
- {apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [list, watch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: quorate-federation-firewall}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: quorate-federation-firewall}
subjects: [{kind: ServiceAccount, namespace: kube-system, name: quorate-federation-firewall}]
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {namespace: kube-system, name: quorate-federation-firewall}
spec:
  selector: {matchLabels: {app.kubernetes.io/name: quorate-federation-firewall}}
  template:
    metadata: {labels: {app.kubernetes.io/name: quorate-federation-firewall, federation.quorate.io/serves-node-ports: "true"}}
    spec:
      serviceAccountName: quorate-federation-firewall
      priorityClassName: system-node-critical
      hostNetwork: true
      nodeSelector: {kubernetes.io/os: linux}
      # Other clusters connect to every node, tainted or not.
      tolerations: [{operator: Exists}]
      containers:
      - name: firewall
        image: localhost/quorate:latest
        imagePullPolicy: IfNotPresent
        args: [federation, firewall, "--node-name=$(NODE_NAME)"]
        env: [{name: NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]
        resources: {requests: {cpu: 10m, memory: 32Mi}}
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities: {drop: [ALL], add: [NET_ADMIN]}
          seccompProfile: {type: RuntimeDefault}
