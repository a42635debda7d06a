apiVersion: v1
kind: PodTemplate
metadata: {name: minimal}
template: {metadata: {labels: {a: b}, annotations: {a: b}}, spec: {containers: [{name: c, image: "app:1"}]}}
probes:
- template: {metadata: {annotations: {container.apparmor.security.beta.kubernetes.io/c: unconfined}}}
- template: {spec: {terminationGracePeriodSeconds: -1, overhead: {memory: 100u}}}
- template: {spec: {ephemeralContainers: [{name: e, image: a}], volumes: [{name: a, image: {}}]}}
- template: {spec: {volumes: [{name: a, gcePersistentDisk: {partition: 256}, cephfs: {}, downwardAPI: {}}]}}
---
apiVersion: v1
kind: PodTemplate
metadata: {name: files}
template:
  spec:
    containers: [{name: c, image: "app:1"}]
    volumes:
    - {name: a, secret: {secretName: a, defaultMode: 256, optional: true, items: [{key: k, path: p, mode: 256}]}}
    - {name: b, configMap: {name: a, defaultMode: 256, items: [{key: k, path: p}, {key: l, path: p/q}]}}
    - {name: c, downwardAPI: {items: [{path: p, mode: 256, resourceFieldRef: {containerName: c, resource: limits.memory, divisor: 1Mi}}]}}
    - {name: d, hostPath: {path: /a, type: Directory}}
    - {name: e, gitRepo: {repository: r, revision: v, directory: d}}
    - {name: f, csi: {driver: example.com, fsType: ext4, readOnly: true, volumeAttributes: {a: b}, nodePublishSecretRef: {name: a}}}
---
apiVersion: v1
kind: PodTemplate
metadata: {name: plugins-1}
template:
  spec:
    containers: [{name: c, image: "app:1"}]
    volumes:
    - {name: a, awsElasticBlockStore: {volumeID: v, partition: 1, fsType: ext4, readOnly: true}}
    - {name: b, azureDisk: {diskName: d, diskURI: /subscriptions/d, kind: Managed, cachingMode: None}}
    - {name: c, azureFile: {secretName: a, shareName: s}}
    - {name: d, cephfs: {monitors: [m], path: /p, user: u, secretFile: f, secretRef: {name: a}}}
    - {name: e, cinder: {volumeID: v, secretRef: {name: a}}}
    - {name: f, fc: {targetWWNs: [w], lun: 1}}
    - {name: g, flexVolume: {driver: d, options: {a: b}, secretRef: {name: a}}}
---
apiVersion: v1
kind: PodTemplate
metadata: {name: plugins-2}
template:
  spec:
    containers: [{name: c, image: "app:1"}]
    volumes:
    - {name: a, flocker: {datasetName: d}}
    - {name: b, gcePersistentDisk: {pdName: d, partition: 1}}
    - {name: c, glusterfs: {endpoints: e, path: p}}
    - {name: d, iscsi: {targetPortal: p, iqn: "iqn.2020-01.example:a", lun: 1, initiatorName: eui.0123456789abcdef, chapAuthSession: true, secretRef: {name: a}}}
    - {name: e, nfs: {server: s, path: /p}}
    - {name: f, photonPersistentDisk: {pdID: d}}
    - {name: g, portworxVolume: {volumeID: v}}
---
apiVersion: v1
kind: PodTemplate
metadata: {name: plugins-3}
template:
  spec:
    containers: [{name: c, image: "app:1"}]
    volumes:
    - {name: a, quobyte: {registry: "a:1,b:2", volume: v, tenant: t, user: u, group: g}}
    - {name: b, rbd: {monitors: [m], image: i, secretRef: {name: a}}}
    - {name: c, scaleIO: {gateway: g, system: s, volumeName: v, secretRef: {name: a}}}
    - {name: d, storageos: {volumeName: v, volumeNamespace: b, secretRef: {name: a}}}
    - {name: e, vsphereVolume: {volumePath: p, storagePolicyName: s}}
