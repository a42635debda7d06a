apiVersion: storage.k8s.io/v1
kind: VolumeAttachment
metadata: {name: minimal}
spec: {attacher: csi.example.com, nodeName: n1, source: {persistentVolumeName: v}}
probes:
- spec: {attacher: null, source: {inlineVolumeSpec: {}}}
- status: {attachError: {errorCode: -1}}
---
apiVersion: storage.k8s.io/v1
kind: VolumeAttachment
metadata: {name: inline}
spec:
  attacher: csi.example.com
  nodeName: n1
  source: {inlineVolumeSpec: {accessModes: [ReadWriteOnce], csi: {driver: csi.example.com, volumeHandle: h}}}
status:
  attached: true
  attachmentMetadata: {device: /dev/sdb}
  attachError: {time: "2020-01-01T00:00:00Z", message: busy, errorCode: 8}
  detachError: {time: "2020-01-01T00:00:00Z", message: busy, errorCode: 8}
