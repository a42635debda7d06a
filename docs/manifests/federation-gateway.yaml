# Traefik as the Gateway gateway/traefik of one member cluster, for the HTTPRoutes of all namespaces.
# It needs the Gateway API's standard definitions. See docs/federation/gateway.md.
apiVersion: v1
kind: Namespace
metadata: {name: gateway}
---
apiVersion: v1
kind: ServiceAccount
metadata: {namespace: gateway, name: traefik}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: traefik-gateway}
rules:
- {apiGroups: [""], resources: [namespaces, services, secrets, configmaps], verbs: [get, list, watch]}
- {apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [list, watch]}
- {apiGroups: [gateway.networking.k8s.io], resources: ["*"], verbs: [get, list, watch]}
- {apiGroups: [gateway.networking.k8s.io], resources: ["*/status"], verbs: [update]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: traefik-gateway}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: traefik-gateway}
subjects: [{kind: ServiceAccount, namespace: gateway, name: traefik}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {namespace: gateway, name: traefik}
spec:
  replicas: 2
  selector: {matchLabels: {app.kubernetes.io/name: traefik}}
  template:
    metadata: {labels: {app.kubernetes.io/name: traefik}}
    spec:
      serviceAccountName: traefik
      containers:
      - name: traefik
        image: traefik:v3.7.1
        args:
        - --global.checknewversion=false
        - --entrypoints.web.address=:8000
        - --providers.kubernetesgateway.statusaddress.service.namespace=gateway
        - --providers.kubernetesgateway.statusaddress.service.name=traefik
        # By default a failover would wait for up to 2 s more.
        - --providers.providersthrottleduration=100ms
        # Traefik listens before it has read its routes.
        readinessProbe: {tcpSocket: {port: 8000}, periodSeconds: 2, successThreshold: 3, timeoutSeconds: 5}
        resources: {requests: {cpu: 100m, memory: 64Mi}}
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
metadata: {namespace: gateway, name: traefik}
spec:
  type: LoadBalancer
  selector: {app.kubernetes.io/name: traefik}
  ports: [{name: http, port: 80, targetPort: 8000}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: GatewayClass
metadata: {name: traefik}
spec: {controllerName: traefik.io/gateway-controller}
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {namespace: gateway, name: traefik}
spec:
  gatewayClassName: traefik
  listeners: [{name: web, protocol: HTTP, port: 8000, allowedRoutes: {namespaces: {from: All}}}]
