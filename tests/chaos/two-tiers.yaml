# `front` fetches http://QUERY/ for its clients. `db` runs on another node, and serves two ports.
apiVersion: v1
kind: Pod
metadata: {name: front, labels: {app: front}}
spec:
  nodeName: node-1
  containers:
  - name: main
    image: busybox:1
    command:
    - sh
    - -c
    - |
      mkdir -p /www/cgi-bin && cat >/www/cgi-bin/get <<'END'
      #!/bin/sh
      printf 'Content-Type: text/plain\r\n\r\n'
      timeout 3 busybox wget -qO- "http://$QUERY_STRING/"
      END
      chmod +x /www/cgi-bin/get && exec httpd -f -p 80 -h /www
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: db}
spec:
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      nodeName: node-2
      containers:
      - {name: main, image: "busybox:1", command: [sh, -c, "echo ok >/tmp/index.html; httpd -p 8081 -h /tmp; exec httpd -f -p 8080 -h /tmp"]}
---
{apiVersion: v1, kind: Service, metadata: {name: front}, spec: {selector: {app: front}, ports: [{port: 80}]}}
---
apiVersion: v1
kind: Service
metadata: {name: db}
spec:
  type: NodePort
  selector: {app: db}
  ports: [{name: data, port: 80, targetPort: 8080, nodePort: 30080}, {name: admin, port: 8081}]
