apiVersion: storage.k8s.io/v1
kind: VolumeAttributesClass
metadata: {name: minimal}
driverName: csi.example.com
parameters: {iops: "500"}
probes:
- {driverName: other, parameters: null}
