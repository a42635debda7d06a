# The pods of differential_outage.py. Each serves under its own name, and only if it has what it depends on.
apiVersion: v1
kind: Secret
metadata: {name: settings}
stringData: {PASSWORD: secret}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: settings}
data: {COLOUR: green}
---
apiVersion: v1
kind: Pod
metadata: {name: variables}
spec:
  containers:
  - name: c
    image: busybox:1
    command: [sh, -c, '[ "$PASSWORD $COLOUR" = "secret green" ] && exec probe serve 80 variables']
    envFrom: [{secretRef: {name: settings}}, {configMapRef: {name: settings}}]
---
apiVersion: v1
kind: Pod
metadata: {name: volumes}
spec:
  volumes: [{name: secret, secret: {secretName: settings}}, {name: map, configMap: {name: settings}}]
  containers:
  - name: c
    image: busybox:1
    command: [sh, -c, 'cat /secret/PASSWORD /map/COLOUR /var/run/secrets/*/*/token >/dev/null && exec probe serve 80 volumes']
    volumeMounts: [{name: secret, mountPath: /secret}, {name: map, mountPath: /map}]
---
apiVersion: v1
kind: Pod
metadata: {name: probed}
spec:
  terminationGracePeriodSeconds: 1
  containers:
  - name: c
    image: busybox:1
    command: [probe, serve, "80", probed]
    livenessProbe: {exec: {command: [sh, -c, '! test -e /sick']}, periodSeconds: 2, timeoutSeconds: 30}
---
apiVersion: v1
kind: Pod
metadata: {name: late}
spec:
  containers: [{name: c, image: "busybox:1", command: [probe, serve, "80", late]}]
---
apiVersion: v1
kind: Pod
metadata: {name: undisturbed}
spec:
  containers: [{name: c, image: "busybox:1", command: [probe, serve, "80", undisturbed], readinessProbe: {tcpSocket: {port: 80}, timeoutSeconds: 30}}]
