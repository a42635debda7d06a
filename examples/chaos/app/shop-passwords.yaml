# For the scenario's own cluster only. docs/applications/zone-survival.md creates random passwords.
apiVersion: v1
kind: Secret
metadata: {name: db, namespace: shop}
stringData: {postgres: test, replicator: test, patroni: test, shop: test}
