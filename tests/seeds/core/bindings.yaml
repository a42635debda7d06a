apiVersion: v1
kind: Binding
metadata: {name: absent}
target: {kind: Node, name: a}
mutate: false
