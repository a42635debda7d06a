# What runs in the cluster of tests/network/kubeadm.py. CLOUD is replaced by the folder that stands for the cloud.
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata: {name: disks.cloud.test}
spec: {attachRequired: true, fsGroupPolicy: File}
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: disks}
provisioner: disks.cloud.test
volumeBindingMode: WaitForFirstConsumer
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: disks}
spec:
  selector: {matchLabels: {app: disks}}
  template:
    metadata: {labels: {app: disks}}
    spec:
      containers:
      - name: driver
        image: upstream.test/driver:1
        command: [/driver, /cloud, /var/lib/kubelet/plugins/disks.sock, $(NODE), /registration]
        env: [{name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]
        securityContext: {privileged: true}
        volumeMounts:
        - {name: cloud, mountPath: /cloud}
        - {name: kubelet, mountPath: /var/lib/kubelet, mountPropagation: Bidirectional}
        - {name: registration, mountPath: /registration}
      volumes:
      - {name: cloud, hostPath: {path: CLOUD, type: Directory}}
      - {name: kubelet, hostPath: {path: /var/lib/kubelet, type: Directory}}
      - {name: registration, hostPath: {path: /var/lib/kubelet/plugins_registry, type: Directory}}
---
apiVersion: v1
kind: Service
metadata: {name: db}
spec: {selector: {app: db}, ports: [{port: 5432}]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      # It starts on the worker, and its disk can move only to the other machine of that zone.
      affinity:
        nodeAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - {weight: 100, preference: {matchExpressions: [{key: node-role.kubernetes.io/control-plane, operator: DoesNotExist}]}}
      securityContext: {fsGroup: 999}
      containers:
      - name: postgres
        image: quorate/postgres:1
        readinessProbe: {tcpSocket: {port: 5432}, periodSeconds: 2, timeoutSeconds: 5}
        volumeMounts: [{name: data, mountPath: /data}]
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], storageClassName: disks, resources: {requests: {storage: 1Gi}}}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: web}
data:
  # Needs the cluster's DNS and a Service, but not the database.
  page: |
    #!/bin/sh
    text=$(wget -qO- http://web/text 2>&1) || text="$(hostname): $text"
    printf 'Content-Type: text/plain\r\n\r\n%s' "$text"
  write: |
    #!/bin/sh
    text=$(PGCONNECT_TIMEOUT=5 psql -h db -U postgres -qc "insert into writes values ($QUERY_STRING)" 2>&1) && text=ok
    printf 'Content-Type: text/plain\r\n\r\n%s' "$text"
  text: ok
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {type: NodePort, selector: {app: web}, ports: [{port: 80, targetPort: 8000, nodePort: 30080}]}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: web}
spec: {selector: {matchLabels: {app: web}}, maxUnavailable: 1}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 3
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 7
      containers:
      - name: web
        image: quorate/postgres:1
        command: [httpd, -f, -p, "8000", -h, /www]
        readinessProbe: {httpGet: {path: /text, port: 8000}, periodSeconds: 2, timeoutSeconds: 5}
        lifecycle: {preStop: {sleep: {seconds: 5}}}
        volumeMounts: [{name: www, mountPath: /www}]
      volumes:
      - name: www
        configMap:
          name: web
          defaultMode: 0755
          items: [{key: page, path: cgi-bin/page}, {key: write, path: cgi-bin/write}, {key: text, path: text}]
