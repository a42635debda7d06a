replicas: 1
page: Hello
# What the hook before an upgrade runs.
migration: "true"
