apiVersion: v1
kind: Pod
metadata: {name: client, labels: {app: client}}
spec: {containers: [{name: main, image: "busybox:1", command: [sleep, "3600"]}]}
---
apiVersion: v1
kind: Pod
metadata: {name: store, labels: {app: store}}
spec:
  volumes: [{name: data, emptyDir: {}}]
  containers:
  - name: httpd
    image: busybox:1
    resources: {limits: {cpu: 500m, memory: 128Mi}}
    volumeMounts: [{name: data, mountPath: /data}]
    command:
    - sh
    - -c
    - |
      mkdir -p /www/cgi-bin && cat >/www/cgi-bin/keys <<'END'
      #!/bin/sh
      printf 'Content-Type: text/plain\r\n\r\n'
      if [ "$REQUEST_METHOD" = POST ]; then
        head -c "$CONTENT_LENGTH" >"/data/$QUERY_STRING" && echo "stored $CONTENT_TYPE"
      else
        cat "/data/$QUERY_STRING" 2>/dev/null
      fi
      END
      chmod +x /www/cgi-bin/keys && echo "store has started" && exec httpd -f -p 8080 -h /www
---
apiVersion: v1
kind: Service
metadata: {name: store}
spec: {selector: {app: store}, ports: [{port: 8080}]}
