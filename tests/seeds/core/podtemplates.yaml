apiVersion: v1
kind: PodTemplate
metadata: {name: minimal}
template: {metadata: {labels: {a: b}, annotations: {a: b}}, spec: {containers: [{name: c, image: "app:1"}]}}
probes:
- template: {metadata: {annotations: {container.apparmor.security.beta.kubernetes.io/c: unconfined}}}
- template: {spec: {terminationGracePeriodSeconds: -1, overhead: {memory: 100u}}}
- template: {spec: {ephemeralContainers: [{name: e, image: a}], volumes: [{name: a, image: {}}]}}
- template: {spec: {volumes: [{name: a, gcePersistentDisk: {partition: 256}, cephfs: {}, downwardAPI: {}}]}}
