# The federation agent as a pod of a member cluster. See docs/federation/members.md.
apiVersion: v1
kind: Namespace
metadata: {name: quorate-federation}
---
apiVersion: v1
kind: ServiceAccount
metadata: {namespace: quorate-federation, name: agent}
---
# The hub places objects of any kind through the agent, and impersonates its own users.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: quorate-federation-agent}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: cluster-admin}
subjects: [{kind: ServiceAccount, namespace: quorate-federation, name: agent}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {namespace: quorate-federation, name: agent}
spec:
  # A cluster has one tunnel, so two agents would take it from each other.
  replicas: 1
  strategy: {type: Recreate}
  selector: {matchLabels: {app.kubernetes.io/name: quorate-federation-agent}}
  template:
    metadata: {labels: {app.kubernetes.io/name: quorate-federation-agent}}
    spec:
      serviceAccountName: agent
      priorityClassName: system-cluster-critical
      containers:
      - name: agent
        image: localhost/quorate:latest
        imagePullPolicy: IfNotPresent
        # In a cluster that has joined by a kubeconfig, add --controllers-only.
        args: [federation, agent]
        env:
        - name: QUORATE_FEDERATION_TOKEN
          valueFrom: {secretKeyRef: {name: token, key: token, optional: true}}
        resources: {requests: {cpu: 20m, memory: 64Mi}}
        securityContext:
          runAsNonRoot: true
          runAsUser: 65534
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities: {drop: [ALL]}
          seccompProfile: {type: RuntimeDefault}
