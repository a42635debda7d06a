# Traefik in each zone, for the Ingresses of this namespace.
apiVersion: v1
kind: ServiceAccount
metadata: {name: traefik, namespace: shop}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: traefik, namespace: shop}
rules:
- {apiGroups: [""], resources: [services, secrets], verbs: [get, list, watch]}
- {apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [list, watch]}
- {apiGroups: [networking.k8s.io], resources: [ingresses], verbs: [get, list, watch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: traefik, namespace: shop}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: traefik}
subjects: [{kind: ServiceAccount, name: traefik, namespace: shop}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: traefik, namespace: shop}
spec:
  replicas: 3
  selector: {matchLabels: {app: traefik}}
  template:
    metadata: {labels: {app: traefik}}
    spec:
      serviceAccountName: traefik
      topologySpreadConstraints:
      - topologyKey: topology.kubernetes.io/zone
        labelSelector: {matchLabels: {app: traefik}}
        matchLabelKeys: [pod-template-hash]
        maxSkew: 1
        whenUnsatisfiable: DoNotSchedule
      containers:
      - name: traefik
        image: quorate/traefik:1
        args:
        - --global.checknewversion=false
        - --entrypoints.web.address=:8000
        # An idle connection into a lost zone would stay in the pool, and hang the request that takes it much later.
        - --serverstransport.forwardingtimeouts.idleconntimeout=2s
        - --providers.kubernetesingress.namespaces=shop
        - --providers.kubernetesingress.disableclusterscoperesources=true
        resources: {requests: {cpu: 200m, memory: 64Mi}}
        # Traefik listens before it has read its routes, and answers 404 until then.
        startupProbe: {httpGet: {port: 8000}, periodSeconds: 2, timeoutSeconds: 5, failureThreshold: 150}
        readinessProbe: {tcpSocket: {port: 8000}, periodSeconds: 3, timeoutSeconds: 5}
---
apiVersion: v1
kind: Service
metadata: {name: traefik, namespace: shop}
spec:
  type: LoadBalancer
  selector: {app: traefik}
  ports: [{port: 80, targetPort: 8000}]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: traefik, namespace: shop}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {app: traefik}}
