apiVersion: v1
kind: Secret
metadata: {name: minimal}
probes:
- type: kubernetes.io/dockercfg
- type: kubernetes.io/ssh-auth
- type: kubernetes.io/service-account-token
---
apiVersion: v1
kind: Secret
metadata: {name: sealed}
type: kubernetes.io/basic-auth
immutable: true
data: {username: YQ==}
stringData: {password: b}
---
apiVersion: v1
kind: Secret
metadata: {name: registry}
type: kubernetes.io/dockerconfigjson
data: {.dockerconfigjson: e30=}
probes:
- stringData: {.dockerconfigjson: "[]"}
- stringData: {.dockerconfigjson: "null"}
- stringData: {.dockerconfigjson: "{a"}
---
apiVersion: v1
kind: Secret
metadata: {name: tls}
type: kubernetes.io/tls
data: {tls.crt: YQ==, tls.key: YQ==}
probes:
- stringData: {tls.crt: "-----BEGIN OTHER-----\nYQ==\n-----END OTHER-----\n"}
- stringData: {tls.crt: "-----BEGIN CERTIFICATE-----\nYQ==\n-----END CERTIFICATE-----\n"}
