apiVersion: v1
kind: LimitRange
metadata: {name: minimal}
spec: {limits: [{type: Container, max: {cpu: 1}}]}
probes:
- spec: {limits: [{type: Container, min: {cpu: 2}, max: {cpu: 3}, default: {cpu: 1}, maxLimitRequestRatio: {cpu: 2}}]}
- spec: {limits: [{type: Container, default: {example.com/gpu: 2}, defaultRequest: {example.com/gpu: 1}}]}
---
apiVersion: v1
kind: LimitRange
metadata: {name: full}
spec:
  limits:
  - {type: Container, min: {cpu: 1}, defaultRequest: {cpu: 2}, default: {cpu: 3}, max: {cpu: 4}, maxLimitRequestRatio: {cpu: 2}}
  - {type: Pod, max: {memory: 1Gi}}
  - {type: PersistentVolumeClaim, min: {storage: 1Gi}}
