# The web tier, which stands for your application: GET / is a page, PUT and GET /orders/ID use the database.
apiVersion: v1
kind: ConfigMap
metadata: {name: web, namespace: shop}
data:
  shop.py: |
    import signal
    import sys
    from contextlib import closing
    from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

    import psycopg2

    # A lost zone resets no connection, so only these timeouts end one.
    DATABASE = "host=db user=shop dbname=postgres connect_timeout=2 keepalives_idle=2 keepalives_interval=1 tcp_user_timeout=5000"


    class Shop(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def do_GET(self) -> None:
            if self.path == "/":
                self.answer(200, "Welcome to the shop")
            else:
                self.query_order("SELECT id FROM orders WHERE id = %s")

        def do_PUT(self) -> None:
            self.rfile.read(int(self.headers.get("Content-Length", 0)))
            # With DO NOTHING, a retry would succeed without waiting for the standby.
            self.query_order("INSERT INTO orders VALUES (%s) ON CONFLICT (id) DO UPDATE SET placed = orders.placed RETURNING id")

        def query_order(self, statement: str) -> None:
            if not self.path.startswith("/orders/"):
                return self.answer(404, "no such page")

            try:
                with closing(psycopg2.connect(DATABASE)) as database, database.cursor() as cursor:
                    database.autocommit = True
                    cursor.execute(statement, [self.path.removeprefix("/orders/")])
                    row = cursor.fetchone()
            except psycopg2.Error as error:
                self.log_error("%s", error)
                return self.answer(503, "the database is unavailable")

            if row is None:
                return self.answer(404, "no such order")
            self.answer(200, f"order {row[0]}")

        def answer(self, status: int, text: str) -> None:
            body = f"{text}\n".encode()
            self.send_response_only(status)
            self.send_header("Content-Type", "text/plain")
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)


    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    ThreadingHTTPServer.request_queue_size = 128
    ThreadingHTTPServer(("", 8080), Shop).serve_forever()
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: shop}
spec:
  replicas: 3
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      topologySpreadConstraints:
      - topologyKey: topology.kubernetes.io/zone
        labelSelector: {matchLabels: {app: web}}
        matchLabelKeys: [pod-template-hash]
        maxSkew: 1
        whenUnsatisfiable: DoNotSchedule
      containers:
      - name: web
        image: quorate/patroni:1  # for its Python and psycopg2
        command: [python3, /app/shop.py]
        env: [{name: PGPASSWORD, valueFrom: {secretKeyRef: {name: db, key: shop}}}]
        resources: {requests: {cpu: 200m, memory: 32Mi}}
        readinessProbe: {httpGet: {port: 8080}, periodSeconds: 3, timeoutSeconds: 5}
        volumeMounts: [{name: app, mountPath: /app}]
      volumes: [{name: app, configMap: {name: web}}]
---
apiVersion: v1
kind: Service
metadata:
  name: web
  namespace: shop
  annotations: {traefik.ingress.kubernetes.io/service.nativelb: "true"}
spec:
  selector: {app: web}
  ports: [{port: 80, targetPort: 8080}]
  trafficDistribution: PreferSameZone
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web, namespace: shop}
spec:
  rules:
  - http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: web, namespace: shop}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {app: web}}
