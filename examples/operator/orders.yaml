apiVersion: example.test/v1
kind: Database
metadata: {name: orders}
spec: {replicas: 3, access: Public}
