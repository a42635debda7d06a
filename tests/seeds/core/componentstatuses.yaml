apiVersion: v1
kind: ComponentStatus
metadata: {name: etcd-0}
mutate: false
