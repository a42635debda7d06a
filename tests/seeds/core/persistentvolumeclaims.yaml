apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: minimal}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
probes:
- spec: {dataSource: {kind: PersistentVolumeClaim, name: a}}
- spec: {dataSource: {apiGroup: example.com, kind: Backup, name: a}}
- spec: {dataSourceRef: {kind: PersistentVolumeClaim, name: a, namespace: b}}
- spec: {dataSource: {kind: PersistentVolumeClaim, name: a}, dataSourceRef: {kind: PersistentVolumeClaim, name: b}}
- spec: {resources: {requests: {storage: 1500m}}}
- status: {capacity: {storage: -1}, allocatedResources: {cpu: 1}, allocatedResourceStatuses: {storage: Done}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: annotated, annotations: {volume.beta.kubernetes.io/storage-class: old}}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
status: {phase: Bound}
probes:
- {metadata: {annotations: null}, spec: {storageClassName: old}}
- metadata: {annotations: null}
- spec: {storageClassName: new}
- spec: {resources: {requests: {storage: 2Gi}}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: bound}
needs:
- apiVersion: storage.k8s.io/v1
  kind: StorageClass
  metadata: {name: usual, annotations: {storageclass.kubernetes.io/is-default-class: "true"}}
  provisioner: example.com/disks
  allowVolumeExpansion: true
spec:
  accessModes: [ReadWriteOncePod]
  resources: {requests: {storage: 3Gi}, limits: {storage: 4Gi}}
  selector: {matchLabels: {a: b}}
  volumeName: a
  volumeMode: Block
  volumeAttributesClassName: fast
  dataSourceRef: {apiGroup: example.com, kind: Backup, name: a}
status:
  phase: Bound
  accessModes: [ReadWriteOncePod]
  capacity: {storage: 1Gi}
  allocatedResources: {storage: 3Gi}
  allocatedResourceStatuses: {storage: NodeResizePending}
  currentVolumeAttributesClassName: slow
  modifyVolumeStatus: {targetVolumeAttributesClassName: fast, status: Pending}
  conditions: [{type: Resizing, status: "True", reason: R, message: m, lastProbeTime: "2020-01-01T00:00:00Z", lastTransitionTime: "2020-01-01T00:00:00Z"}]
probes:
- spec: {resources: {requests: {storage: 2Gi}}}
- spec: {resources: {requests: {storage: 4Gi}}}
- spec: {volumeAttributesClassName: null}
