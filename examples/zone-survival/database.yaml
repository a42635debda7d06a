# PostgreSQL under Patroni, one server in each zone. Patroni keeps its leader lock in the Endpoints `db`.
# docs/applications/zone-survival.md explains the example, and creates its namespace and its Secret.
apiVersion: v1
kind: ServiceAccount
metadata: {name: db, namespace: shop}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: db, namespace: shop}
rules:
- {apiGroups: [""], resources: [endpoints], verbs: [get, list, watch, create, patch]}
- {apiGroups: [""], resources: [pods], verbs: [get, list, watch]}
- {apiGroups: [""], resources: [pods], resourceNames: [db-0, db-1, db-2], verbs: [patch]}
- {apiGroups: [""], resources: [services], verbs: [create]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: db, namespace: shop}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: db}
subjects: [{kind: ServiceAccount, name: db, namespace: shop}]
---
# For bypass_api_service.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: shop-db, namespace: default}
rules:
- {apiGroups: [""], resources: [endpoints], resourceNames: [kubernetes], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: shop-db, namespace: default}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: shop-db}
subjects: [{kind: ServiceAccount, name: db, namespace: shop}]
---
# No selector: the primary writes its address together with the lock. A lost primary would keep its label.
apiVersion: v1
kind: Service
metadata: {name: db, namespace: shop}
spec:
  ports: [{name: postgresql, port: 5432}]
---
# Its Endpoints name the synchronous standby. kube-controller-manager, if you run it, deletes Endpoints that have no Service.
apiVersion: v1
kind: Service
metadata: {name: db-sync, namespace: shop}
spec: {clusterIP: None}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: db, namespace: shop}
data:
  patroni.yaml: |
    scope: db
    kubernetes:
      namespace: shop
      labels: {app: db}
      use_endpoints: true
      ports: [{name: postgresql, port: 5432}]
      bypass_api_service: true
    restapi:
      listen: 0.0.0.0:8008
    postgresql:
      listen: 0.0.0.0:5432
      data_dir: /data/pg
      pg_hba:
      - local all all peer
      - host all all all scram-sha-256
      - host replication replicator all scram-sha-256
    bootstrap:
      initdb: [data-checksums, {encoding: UTF8}]
      post_bootstrap: psql -v ON_ERROR_STOP=1 -f /config/schema.sql
      # Read only when the database is created. Change them later with `patronictl edit-config`.
      dcs:
        ttl: 20
        loop_wait: 1
        retry_timeout: 9
        synchronous_mode: true
        synchronous_mode_strict: true
        failsafe_mode: true
        postgresql:
          use_pg_rewind: true
          parameters:
            wal_sender_timeout: 10s
            wal_receiver_timeout: 10s
            wal_retrieve_retry_interval: 1s
  schema.sql: |
    \getenv password SHOP_PASSWORD
    CREATE USER shop PASSWORD :'password';
    CREATE TABLE orders (id text PRIMARY KEY, placed timestamptz DEFAULT now());
    GRANT SELECT, INSERT, UPDATE ON orders TO shop;
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db, namespace: shop}
spec:
  replicas: 3
  # After a full stop, the last primary must start even if the pods before it cannot become ready.
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db, cluster-name: db}}
    spec:
      serviceAccountName: db
      securityContext: {fsGroup: 999, fsGroupChangePolicy: OnRootMismatch}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
          - {topologyKey: topology.kubernetes.io/zone, labelSelector: {matchLabels: {app: db}}}
      containers:
      - name: patroni
        image: quorate/patroni:1
        command: [patroni, /config/patroni.yaml]
        env:
        - {name: PATRONICTL_CONFIG_FILE, value: /config/patroni.yaml}
        - {name: PATRONI_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
        - {name: PATRONI_KUBERNETES_POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
        - {name: PATRONI_POSTGRESQL_CONNECT_ADDRESS, value: "$(PATRONI_KUBERNETES_POD_IP):5432"}
        - {name: PATRONI_RESTAPI_CONNECT_ADDRESS, value: "$(PATRONI_KUBERNETES_POD_IP):8008"}
        - {name: PATRONI_RESTAPI_USERNAME, value: patroni}
        - {name: PATRONI_RESTAPI_PASSWORD, valueFrom: {secretKeyRef: {name: db, key: patroni}}}
        - {name: PATRONI_SUPERUSER_USERNAME, value: postgres}
        - {name: PATRONI_SUPERUSER_PASSWORD, valueFrom: {secretKeyRef: {name: db, key: postgres}}}
        - {name: PATRONI_REPLICATION_USERNAME, value: replicator}
        - {name: PATRONI_REPLICATION_PASSWORD, valueFrom: {secretKeyRef: {name: db, key: replicator}}}
        - {name: SHOP_PASSWORD, valueFrom: {secretKeyRef: {name: db, key: shop}}}
        resources: {requests: {cpu: 500m, memory: 256Mi}}
        # A replica counts for the disruption budget and for rollouts only while it streams from the primary.
        readinessProbe:
          exec:
            command:
            - sh
            - -c
            - psql -Atc "SELECT NOT pg_is_in_recovery() OR 'streaming' IN (SELECT status FROM pg_stat_wal_receiver)" | grep t
          periodSeconds: 5
          timeoutSeconds: 5
        volumeMounts: [{name: data, mountPath: /data}, {name: config, mountPath: /config}]
      volumes: [{name: config, configMap: {name: db}}]
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 2Gi}}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: db, namespace: shop}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {app: db}}
