# A server that logs how it is stopped. Its preStop hook lasts until the file `proceed` exists.
apiVersion: v1
kind: Service
metadata: {name: graceful}
spec:
  selector: {app: graceful}
  ports: [{port: 8080}]
---
apiVersion: v1
kind: Pod
metadata: {name: graceful, labels: {app: graceful}}
spec:
  terminationGracePeriodSeconds: 120
  volumes: [{name: trace, hostPath: {path: /var/lib/test/trace, type: DirectoryOrCreate}}]
  containers:
  - name: c
    image: busybox:1
    command: [sh, -c, 'trap "echo SIGTERM >>/trace/log; exit" TERM; probe serve 8080 & echo start >>/trace/log; wait']
    lifecycle:
      preStop: {exec: {command: [sh, -c, 'until [ -e /trace/proceed ]; do sleep 1; done; echo hook >>/trace/log']}}
    volumeMounts: [{name: trace, mountPath: /trace}]
