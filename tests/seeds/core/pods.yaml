apiVersion: v1
kind: Pod
metadata: {name: minimal}
spec: {containers: [{name: c, image: "app:1"}]}
probes:
- metadata: {annotations: {kubernetes.io/config.mirror: m}}
- {metadata: {annotations: {kubernetes.io/config.mirror: m}}, spec: {nodeName: a, resourceClaims: [{name: a}]}}
- metadata: {annotations: {controller.kubernetes.io/pod-deletion-cost: "+1"}}
- metadata: {annotations: {scheduler.alpha.kubernetes.io/tolerations: '[{"operator":"Lt","key":"a"}]'}}
- metadata: {annotations: {scheduler.alpha.kubernetes.io/tolerations: '[x'}}
- metadata: {annotations: {scheduler.alpha.kubernetes.io/tolerations: '{}'}}
- metadata: {annotations: {scheduler.alpha.kubernetes.io/critical-pod: "", seccomp.security.alpha.kubernetes.io/pod: unconfined}}
- metadata: {annotations: {seccomp.security.alpha.kubernetes.io/pod: x, container.seccomp.security.alpha.kubernetes.io/c: localhost/../a}}
- metadata: {annotations: {container.apparmor.security.beta.kubernetes.io/c: localhost/a}}
- metadata: {annotations: {container.apparmor.security.beta.kubernetes.io/c: localhost/}}
- metadata: {annotations: {container.apparmor.security.beta.kubernetes.io/d: x}}
- spec: {containers: [{name: c, image: App}, {name: d, image: "host:5000/a__b"}, {name: e, image: "a:latest@sha256:1"}]}
- spec: {containers: [{name: c, image: " a"}], hostPID: true, shareProcessNamespace: true}
- spec: {containers: [{name: c, image: a, lifecycle: {stopSignal: SIGHUP}}]}
- spec: {nodeSelector: {beta.kubernetes.io/os: linux}, hostAliases: [{ip: "fd00:0::1"}]}
- spec: {hostUsers: false, hostNetwork: true, hostPID: true, hostIPC: true, hostnameOverride: a}
- spec: {hostNetwork: true, hostIPC: true, securityContext: {sysctls: [{name: net/a}, {name: kernel.shmall}, {name: kernel.shmx}]}}
- spec: {overhead: {cpu: 1m}}
- spec: {overhead: {hugepages-2Mi: 3Mi}}
- status: {podIPs: [{ip: 10.0.0.1}, {ip: x}]}
- status: {podIP: "fd00:0::1"}
- {subresource: binding, target: {kind: Pod, name: a}}
- {subresource: binding, target: {name: A}}
- {subresource: binding, metadata: {name: other}}
- {subresource: binding, metadata: {namespace: other}}
- {subresource: binding, metadata: {uid: other}}
- {subresource: eviction, metadata: {name: other}}
- {subresource: eviction, deleteOptions: {ignoreStoreReadErrorWithClusterBreakingPotential: true}}
- {subresource: eviction, deleteOptions: {propagationPolicy: Sideways}}
- {subresource: eviction, deleteOptions: {preconditions: {uid: other}}}
- {subresource: ephemeralcontainers, spec: {ephemeralContainers: [{name: e, image: a, targetContainerName: c}]}}
- {subresource: ephemeralcontainers, spec: {ephemeralContainers: [{name: c, image: a, lifecycle: {}, restartPolicy: Never}]}}
- {subresource: resize, spec: {containers: [{name: c, resources: {requests: {cpu: 1}}}]}}
---
apiVersion: v1
kind: Pod
metadata: {name: environment}
spec:
  volumes: [{name: v}]
  containers:
  - name: c
    image: app
    command: [run]
    args: [now]
    workingDir: /w
    stdin: true
    stdinOnce: true
    tty: true
    imagePullPolicy: Never
    terminationMessagePath: /end
    terminationMessagePolicy: FallbackToLogsOnError
    envFrom: [{prefix: P, configMapRef: {name: a, optional: true}}, {secretRef: {name: a, optional: true}}]
    env:
    - {name: A, value: a}
    - {name: B, valueFrom: {fieldRef: {apiVersion: v1, fieldPath: "metadata.labels['a']"}}}
    - {name: C, valueFrom: {resourceFieldRef: {containerName: c, resource: limits.cpu, divisor: 1m}}}
    - {name: D, valueFrom: {configMapKeyRef: {name: a, key: k, optional: true}}}
    - {name: E, valueFrom: {secretKeyRef: {name: a, key: k, optional: true}}}
    - {name: F, valueFrom: {fileKeyRef: {volumeName: v, path: p, key: k, optional: true}}}
probes:
- spec: {containers: [{name: c, image: a, env: [{name: A, valueFrom: {fieldRef: {fieldPath: spec.host}}}]}]}
- spec: {containers: [{name: c, image: a, env: [{name: A, valueFrom: {fieldRef: {fieldPath: "spec.nodeName['a']"}}}]}]}
---
apiVersion: v1
kind: Pod
metadata: {name: probes}
spec:
  terminationGracePeriodSeconds: 10
  containers:
  - name: c
    image: app:1
    ports: [{name: web, containerPort: 80, hostPort: 8080, hostIP: 10.0.0.1, protocol: UDP}]
    livenessProbe:
      httpGet: {host: h, path: /p, port: web, scheme: HTTPS, httpHeaders: [{name: A, value: b}]}
      initialDelaySeconds: 1
      timeoutSeconds: 2
      periodSeconds: 3
      failureThreshold: 4
      terminationGracePeriodSeconds: 5
    readinessProbe: {tcpSocket: {host: h, port: 80}, successThreshold: 2}
    startupProbe: {grpc: {port: 81, service: s}}
    lifecycle: {postStart: {exec: {command: [a]}}, preStop: {sleep: {seconds: 5}}}
---
apiVersion: v1
kind: Pod
metadata: {name: restarts}
spec:
  restartPolicy: Never
  activeDeadlineSeconds: 60
  initContainers:
  - {name: first, image: a}
  - {name: side, image: a, restartPolicy: Always, ports: [{containerPort: 1, hostPort: 1}], startupProbe: {exec: {command: [a]}}}
  containers:
  - {name: c, image: a, restartPolicy: Never, restartPolicyRules: [{action: Restart, exitCodes: {operator: In, values: [42]}}]}
  - {name: d, image: a, restartPolicy: OnFailure}
status:
  phase: Failed
  initContainerStatuses: [{name: first, state: {terminated: {exitCode: 0}}}]
  containerStatuses: [{name: d, state: {terminated: {exitCode: 0, reason: Completed}}}, {name: c, state: {terminated: {exitCode: 42}}}]
  ephemeralContainerStatuses: [{name: e, state: {terminated: {exitCode: 1}}}]
probes:
- status: {containerStatuses: [{name: c}, {name: d}], initContainerStatuses: [{name: first}], ephemeralContainerStatuses: [{name: e}]}
---
apiVersion: v1
kind: Pod
metadata: {name: resources}
needs: [{apiVersion: v1, kind: Node, metadata: {name: small}, status: {capacity: {cpu: 4, memory: 4Gi, pods: 10}}}]
spec:
  nodeName: small
  initContainers: [{name: first, image: a, resources: {requests: {cpu: 100m}}}]
  containers:
  - name: c
    image: a
    resources: {requests: {cpu: 1}, limits: {memory: 1Gi}}
    resizePolicy: [{resourceName: memory, restartPolicy: RestartContainer}]
probes:
- status: {nominatedNodeName: other}
- {subresource: resize, spec: {initContainers: [{name: first, resources: {requests: {cpu: 200m}}}], resources: {requests: {cpu: 2}}}}
- {subresource: resize, spec: {initContainers: [{name: first, resources: {requests: {ephemeral-storage: 1}}}]}}
- {subresource: resize, spec: {initContainers: [{name: other, image: a}]}}
- {subresource: resize, spec: {initContainers: null}}
- subresource: resize
  spec:
    containers:
    - {name: c, resources: {requests: {cpu: 5}, limits: {memory: 5Gi}}, resizePolicy: [{resourceName: memory, restartPolicy: RestartContainer}]}
- {subresource: resize, spec: {containers: [{name: c, resources: {requests: {cpu: 2}, limits: {memory: 1Gi}}}]}}
---
apiVersion: v1
kind: Pod
metadata: {name: pod-resources}
spec:
  resources: {requests: {cpu: 2}, limits: {memory: 2Gi}}
  containers: [{name: c, image: a, resources: {limits: {cpu: 1, memory: 1Gi, hugepages-2Mi: 4Mi, ephemeral-storage: 1Gi}}}]
probes:
- spec: {resources: {limits: {memory: "2147483648"}}}
- spec: {resources: {limits: {hugepages-2Mi: 2Mi}}}
- spec: {resources: {requests: {cpu: 500m}}}
- {subresource: resize, spec: {resources: {limits: {memory: 3Gi}}}}
- {subresource: resize, spec: {resources: {limits: {hugepages-2Mi: 6Mi}, requests: {hugepages-2Mi: 6Mi}}}}
---
apiVersion: v1
kind: Pod
metadata: {name: devices}
spec:
  resourceClaims: [{name: a, resourceClaimName: a}, {name: b, resourceClaimTemplateName: b}]
  containers: [{name: c, image: a, resources: {limits: {example.com/gpu: 1}, claims: [{name: a, request: r}, {name: b}]}}]
status:
  resourceClaimStatuses: [{name: b, resourceClaimName: made}]
  extendedResourceClaimStatus: {resourceClaimName: more, requestMappings: [{containerName: c, resourceName: example.com/gpu, requestName: r}]}
  containerStatuses:
  - name: c
    state: {waiting: {reason: Pulling, message: m}}
    allocatedResourcesStatus:
    - {name: "claim:a/r", resources: [{resourceID: one, health: Healthy, message: fine}]}
    - {name: "claim:more/r"}
    - {name: example.com/gpu}
probes:
- spec: {resourceClaims: [{name: a}, {name: b, resourceClaimName: b}]}
- status: {resourceClaimStatuses: [{name: x}, {name: x}], extendedResourceClaimStatus: {requestMappings: null}}
- status: {containerStatuses: [{name: c, allocatedResourcesStatus: [{name: cpu, resources: [{health: Fine, message: ""}]}]}]}
---
apiVersion: v1
kind: Pod
metadata: {name: running}
spec: {containers: [{name: c, image: "app:1"}], readinessGates: [{conditionType: example.com/ready}]}
status:
  observedGeneration: 1
  phase: Running
  reason: Fine
  message: m
  nominatedNodeName: a
  startTime: "2020-01-01T00:00:00Z"
  hostIP: 10.0.0.1
  hostIPs: [{ip: 10.0.0.1}, {ip: "fd00::1"}]
  podIP: 10.1.0.1
  podIPs: [{ip: 10.1.0.1}, {ip: "fd01::1"}]
  allocatedResources: {cpu: 1}
  resources: {requests: {cpu: 1}}
  conditions:
  - {type: example.com/ready, status: "True", reason: R, message: m, observedGeneration: 1, lastProbeTime: "2020-01-01T00:00:00Z", lastTransitionTime: "2020-01-01T00:00:00Z"}
  containerStatuses:
  - name: c
    image: a
    imageID: i
    containerID: "runtime://1"
    ready: true
    started: true
    restartCount: 1
    state: {running: {startedAt: "2020-01-01T00:00:00Z"}}
    lastState: {terminated: {exitCode: 1, signal: 9, reason: Error, message: m, startedAt: "2020-01-01T00:00:00Z", finishedAt: "2020-01-01T00:00:00Z"}}
    allocatedResources: {cpu: 1}
    resources: {limits: {cpu: 1}}
    user: {linux: {uid: 1, gid: 1, supplementalGroups: [2]}}
    volumeMounts: [{name: v, mountPath: /v, readOnly: true, recursiveReadOnly: Enabled, volumeStatus: {image: {imageRef: i}}}]
probes:
- status: {observedGeneration: -1, containerStatuses: [{name: c, user: {linux: {uid: -1, gid: -1}}}]}
---
apiVersion: v1
kind: Pod
metadata: {name: linux}
spec:
  os: {name: linux}
  hostUsers: false
  shareProcessNamespace: true
  securityContext:
    runAsUser: 1
    runAsGroup: 1
    runAsNonRoot: true
    fsGroup: 1
    fsGroupChangePolicy: Always
    supplementalGroups: [1]
    supplementalGroupsPolicy: Strict
    seLinuxChangePolicy: MountOption
    seLinuxOptions: {user: u, role: r, type: t, level: l}
    seccompProfile: {type: Localhost, localhostProfile: p}
    appArmorProfile: {type: RuntimeDefault}
    sysctls: [{name: net.core.somaxconn, value: "1"}]
  containers:
  - name: c
    image: a
    securityContext:
      runAsUser: 2
      runAsGroup: 2
      privileged: false
      allowPrivilegeEscalation: false
      readOnlyRootFilesystem: true
      procMount: Unmasked
      capabilities: {add: [CHOWN], drop: [ALL]}
      seccompProfile: {type: Unconfined}
      appArmorProfile: {type: Localhost, localhostProfile: p}
probes:
- metadata: {annotations: {seccomp.security.alpha.kubernetes.io/pod: localhost/q, container.apparmor.security.beta.kubernetes.io/c: unconfined}}
- spec: {containers: [{name: c, image: a, securityContext: {allowPrivilegeEscalation: false, capabilities: {add: [CAP_SYS_ADMIN]}}}]}
---
apiVersion: v1
kind: Pod
metadata: {name: windows}
spec:
  os: {name: windows}
  hostNetwork: true
  securityContext: {windowsOptions: {hostProcess: false, gmsaCredentialSpecName: a, gmsaCredentialSpec: s, runAsUserName: 'domain\user'}}
  containers: [{name: c, image: a, ports: [{containerPort: 80}], securityContext: {windowsOptions: {hostProcess: false}}}]
probes:
- spec: {resources: {limits: {cpu: 1}}, hostPID: true, securityContext: {runAsUser: 1}}
---
apiVersion: v1
kind: Pod
metadata: {name: identity}
needs:
- {apiVersion: v1, kind: ServiceAccount, metadata: {name: robot}, automountServiceAccountToken: false}
- {apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, metadata: {name: pressing}, value: 5}
- apiVersion: node.k8s.io/v1
  kind: RuntimeClass
  metadata: {name: boxed}
  handler: box
  overhead: {podFixed: {cpu: 10m}}
  scheduling: {nodeSelector: {box: a}, tolerations: [{key: box, operator: Exists}]}
spec:
  containers: [{name: c, image: "app:1"}]
  serviceAccountName: robot
  automountServiceAccountToken: false
  priorityClassName: pressing
  runtimeClassName: boxed
  overhead: {cpu: 10m}
  nodeSelector: {box: a}
  tolerations: [{key: box, value: a}, {key: k, operator: Equal, value: v, effect: NoExecute, tolerationSeconds: 5}]
  schedulerName: other
  enableServiceLinks: false
  imagePullSecrets: [{name: a}]
  hostname: h
  subdomain: s
  hostnameOverride: o
  setHostnameAsFQDN: false
  hostAliases: [{ip: 10.0.0.1, hostnames: [a]}]
  dnsPolicy: None
  dnsConfig: {nameservers: [10.0.0.2], searches: [_a.example.], options: [{name: ndots, value: "1"}]}
---
apiVersion: v1
kind: Pod
metadata: {name: gated}
spec:
  containers: [{name: c, image: "app:1"}]
  schedulingGates: [{name: example.com/wait}]
  nodeSelector: {a: b}
  affinity:
    nodeAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        nodeSelectorTerms:
        - {matchExpressions: [{key: a, operator: Gt, values: ["1"]}], matchFields: [{key: metadata.name, operator: In, values: [a]}]}
      preferredDuringSchedulingIgnoredDuringExecution: [{weight: 1, preference: {matchExpressions: [{key: a, operator: Exists}]}}]
probes:
- spec: {affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{}]}}}}
---
apiVersion: v1
kind: Pod
metadata: {name: neighbours, labels: {app: a, tier: b}}
spec:
  containers: [{name: c, image: "app:1"}]
  affinity:
    podAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
      - {topologyKey: zone, labelSelector: {matchLabels: {a: b}}, namespaces: [a], matchLabelKeys: [app], mismatchLabelKeys: [tier]}
    podAntiAffinity:
      preferredDuringSchedulingIgnoredDuringExecution:
      - {weight: 1, podAffinityTerm: {topologyKey: zone, namespaceSelector: {matchExpressions: [{key: a, operator: NotIn, values: [b]}]}}}
  topologySpreadConstraints:
  - {maxSkew: 1, minDomains: 2, topologyKey: zone, whenUnsatisfiable: DoNotSchedule, labelSelector: {}, matchLabelKeys: [app]}
  - {maxSkew: 1, topologyKey: zone, whenUnsatisfiable: ScheduleAnyway, nodeAffinityPolicy: Honor, nodeTaintsPolicy: Ignore}
probes:
- spec:
    topologySpreadConstraints:
    - {maxSkew: 1, topologyKey: a, whenUnsatisfiable: DoNotSchedule, labelSelector: {matchLabels: {app: a}}, matchLabelKeys: [app]}
---
apiVersion: v1
kind: Pod
metadata: {name: mounts}
spec:
  containers:
  - name: c
    image: a
    volumeMounts:
    - {name: a, mountPath: /a, subPath: s, readOnly: true, recursiveReadOnly: Enabled, mountPropagation: None}
    - {name: b, mountPath: /b, subPathExpr: $(A), mountPropagation: HostToContainer}
    volumeDevices: [{name: c, devicePath: /dev/c}]
  volumes:
  - {name: a, emptyDir: {medium: Memory, sizeLimit: 1Mi}}
  - {name: b, image: {reference: a, pullPolicy: Never}}
  - {name: c, persistentVolumeClaim: {claimName: c, readOnly: true}}
  - name: d
    ephemeral: {volumeClaimTemplate: {metadata: {labels: {a: b}}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1500m}}}}}
---
apiVersion: v1
kind: Pod
metadata: {name: projected}
spec:
  containers: [{name: c, image: "app:1"}]
  volumes:
  - name: a
    projected:
      defaultMode: 256
      sources:
      - secret: {name: a, optional: true, items: [{key: k, path: a}]}
      - configMap: {name: a, optional: true, items: [{key: k, path: b}]}
      - downwardAPI: {items: [{path: c, fieldRef: {fieldPath: metadata.labels}}]}
      - serviceAccountToken: {audience: a, expirationSeconds: 600, path: d}
      - clusterTrustBundle: {name: "example.com:a:b", optional: true, path: e}
      - clusterTrustBundle: {signerName: example.com/a, labelSelector: {matchLabels: {a: b}}, path: f}
      - podCertificate:
          {signerName: example.com/a, keyType: ED25519, maxExpirationSeconds: 3600, keyPath: g, certificateChainPath: h, userAnnotations: {example.com/a: b}}
probes:
- spec: {volumes: [{name: a, projected: {sources: [{podCertificate: {signerName: kubernetes.io/a, maxExpirationSeconds: 90000}}]}}]}
---
apiVersion: v1
kind: Pod
metadata: {name: files}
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
kind: Pod
metadata: {name: plugins-1}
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
kind: Pod
metadata: {name: plugins-2}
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
kind: Pod
metadata: {name: plugins-3}
spec:
  containers: [{name: c, image: "app:1"}]
  volumes:
  - {name: a, quobyte: {registry: "a:1,b:2", volume: v, tenant: t, user: u, group: g}}
  - {name: b, rbd: {monitors: [m], image: i, secretRef: {name: a}}}
  - {name: c, scaleIO: {gateway: g, system: s, volumeName: v, secretRef: {name: a}}}
  - {name: d, storageos: {volumeName: v, volumeNamespace: b, secretRef: {name: a}}}
  - {name: e, vsphereVolume: {volumePath: p, storagePolicyName: s}}
