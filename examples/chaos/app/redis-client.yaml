apiVersion: apps/v1
kind: Deployment
metadata: {name: shop}
spec:
  selector: {matchLabels: {app: shop}}
  template:
    metadata: {labels: {app: shop}}
    spec:
      containers:
      # The image has no `sleep`, so an idle server keeps the pod running.
      - {name: client, image: "redis:7", args: [redis-server, --save, ""]}
