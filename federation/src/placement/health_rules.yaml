# The shipped health rules, written as in spec.healthCheckExprs. A kind with a plain Ready condition needs none.
- apiVersion: gateway.networking.k8s.io/v1
  kind: Gateway
  current: >-
    status.conditions.exists(c, c.type == 'Programmed' && c.status == 'True' &&
    (!has(c.observedGeneration) || c.observedGeneration >= metadata.generation))
- apiVersion: gateway.networking.k8s.io/v1
  kind: HTTPRoute
  current: &route >-
    size(status.parents) >= size(spec.parentRefs) && status.parents.all(p,
    p.conditions.exists(c, c.type == 'Accepted' && c.status == 'True' &&
    (!has(c.observedGeneration) || c.observedGeneration >= metadata.generation)) &&
    !p.conditions.exists(c, c.type == 'ResolvedRefs' && c.status == 'False'))
- {apiVersion: gateway.networking.k8s.io/v1, kind: GRPCRoute, current: *route}
- {apiVersion: gateway.networking.k8s.io/v1, kind: TLSRoute, current: *route}
- {apiVersion: gateway.networking.k8s.io/v1, kind: TCPRoute, current: *route}
- {apiVersion: gateway.networking.k8s.io/v1, kind: UDPRoute, current: *route}
- apiVersion: route.openshift.io/v1
  kind: Route
  current: status.ingress.exists(i, i.conditions.exists(c, c.type == 'Admitted' && c.status == 'True'))
- apiVersion: argoproj.io/v1alpha1
  kind: Rollout
  current: status.phase == 'Healthy'
  failed: status.phase == 'Degraded'
- apiVersion: flagger.app/v1beta1
  kind: Canary
  current: status.phase in ['Initialized', 'Succeeded']
  failed: status.phase == 'Failed'
- apiVersion: postgresql.cnpg.io/v1
  kind: Cluster
  current: status.phase == 'Cluster in healthy state'
- apiVersion: acid.zalan.do/v1
  kind: postgresql
  current: status.PostgresClusterStatus == 'Running'
- apiVersion: pxc.percona.com/v1
  kind: PerconaXtraDBCluster
  current: status.state == 'ready'
  failed: status.state == 'error'
- apiVersion: psmdb.percona.com/v1
  kind: PerconaServerMongoDB
  current: status.state == 'ready'
  failed: status.state == 'error'
- apiVersion: clickhouse.altinity.com/v1
  kind: ClickHouseInstallation
  current: status.status == 'Completed'
- apiVersion: elasticsearch.k8s.elastic.co/v1
  kind: Elasticsearch
  current: status.phase == 'Ready' && status.health in ['green', 'yellow']
  failed: status.phase == 'Invalid'
- apiVersion: minio.min.io/v2
  kind: Tenant
  current: status.currentState == 'Initialized'
- apiVersion: kafka.strimzi.io/v1beta2
  kind: Kafka
  current: status.conditions.exists(c, c.type == 'Ready' && c.status == 'True')
- apiVersion: rabbitmq.com/v1beta1
  kind: RabbitmqCluster
  current: >-
    status.conditions.exists(c, c.type == 'AllReplicasReady' && c.status == 'True') &&
    status.conditions.exists(c, c.type == 'ClusterAvailable' && c.status == 'True')
  failed: status.conditions.exists(c, c.type == 'ReconcileSuccess' && c.status == 'False')
- apiVersion: flink.apache.org/v1beta1
  kind: FlinkDeployment
  current: >-
    has(status.lifecycleState) && status.lifecycleState == 'SUSPENDED' ||
    status.jobManagerDeploymentStatus == 'READY' && (!has(spec.job) || status.jobStatus.state in ['RUNNING', 'FINISHED'])
  failed: status.jobManagerDeploymentStatus == 'ERROR'
- apiVersion: sparkoperator.k8s.io/v1beta2
  kind: SparkApplication
  current: status.applicationState.state in ['RUNNING', 'COMPLETED']
- apiVersion: k8s.keycloak.org/v2alpha1
  kind: Keycloak
  current: status.conditions.exists(c, c.type == 'Ready' && c.status == 'True')
  failed: status.conditions.exists(c, c.type == 'HasErrors' && c.status == 'True')
- apiVersion: bitnami.com/v1alpha1
  kind: SealedSecret
  current: status.conditions.exists(c, c.type == 'Synced' && c.status == 'True')
  failed: status.conditions.exists(c, c.type == 'Synced' && c.status == 'False')

# Configuration that declares a status, which its operator does not write by default.
- {apiVersion: monitoring.coreos.com/v1, kind: ServiceMonitor, current: "true"}
- {apiVersion: monitoring.coreos.com/v1, kind: PodMonitor, current: "true"}
- {apiVersion: monitoring.coreos.com/v1, kind: Probe, current: "true"}
- {apiVersion: monitoring.coreos.com/v1, kind: PrometheusRule, current: "true"}
- {apiVersion: networking.istio.io/v1, kind: VirtualService, current: "true"}
- {apiVersion: networking.istio.io/v1, kind: DestinationRule, current: "true"}
- {apiVersion: networking.istio.io/v1, kind: Gateway, current: "true"}
- {apiVersion: networking.istio.io/v1, kind: ServiceEntry, current: "true"}
- {apiVersion: networking.istio.io/v1, kind: Sidecar, current: "true"}
- {apiVersion: security.istio.io/v1, kind: AuthorizationPolicy, current: "true"}
- {apiVersion: security.istio.io/v1, kind: PeerAuthentication, current: "true"}
- {apiVersion: security.istio.io/v1, kind: RequestAuthentication, current: "true"}
