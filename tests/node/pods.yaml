# The pods of the differential test. differential.py explains the annotations; what a pod writes to /trace/NAME is compared too.
apiVersion: v1
kind: ConfigMap
metadata: {name: settings}
data: {a: "1", b: "2"}
---
apiVersion: v1
kind: Pod
metadata: {name: succeeds, annotations: {until: 'jsonpath={.status.phase}=Succeeded', logs: "yes"}}
spec:
  restartPolicy: Never
  containers:
  - name: c
    image: busybox:1
    command: [sh, -c, 'echo one; echo two; printf partial; echo done >/dev/termination-log']
---
apiVersion: v1
kind: Pod
metadata: {name: fails, annotations: {until: 'jsonpath={.status.phase}=Failed'}}
spec:
  restartPolicy: Never
  containers:
  - name: c
    image: busybox:1
    command: [sh, -c, 'echo reason; exit 3']
    terminationMessagePolicy: FallbackToLogsOnError
---
apiVersion: v1
kind: Pod
metadata: {name: restarts-once, annotations: {until: 'condition=Ready', logs: "yes"}}
spec:
  volumes: [{name: trace, hostPath: {path: /run/rig/trace}}]
  containers:
  - name: c
    image: busybox:1
    command: [sh, -c, '[ -e /trace/again ] || { touch /trace/again; echo first; exit 1; }; echo second; trap exit TERM; sleep 600 & wait']
    readinessProbe: {exec: {command: ["true"]}, initialDelaySeconds: 5, periodSeconds: 1, timeoutSeconds: 10}
    volumeMounts: [{name: trace, mountPath: /trace}]
---
apiVersion: v1
kind: Pod
metadata: {name: bad-command, annotations: {until: 'jsonpath={.status.phase}=Failed'}}
spec:
  restartPolicy: Never
  containers:
  - name: c
    image: busybox:1
    command: [/missing]
---
apiVersion: v1
kind: Pod
metadata: {name: no-image, annotations: {until: 'jsonpath={.status.containerStatuses[0].state.waiting.reason}=ErrImageNeverPull', logs: "yes"}}
spec:
  containers: [{name: c, image: "missing:1", imagePullPolicy: Never}]
---
apiVersion: v1
kind: Pod
metadata: {name: bad-image-name, annotations: {until: 'jsonpath={.status.containerStatuses[0].state.waiting.reason}=InvalidImageName'}}
spec:
  containers: [{name: c, image: "UPPER::1"}]
---
apiVersion: v1
kind: Pod
metadata: {name: no-config-map, annotations: {until: 'jsonpath={.status.containerStatuses[0].state.waiting.reason}=CreateContainerConfigError'}}
spec:
  containers:
  - name: c
    image: busybox:1
    command: [sh, -c, 'trap exit TERM; sleep 600 & wait']
    envFrom: [{configMapRef: {name: missing}}]
---
apiVersion: v1
kind: Pod
metadata: {name: no-key, annotations: {until: 'jsonpath={.status.containerStatuses[0].state.waiting.reason}=CreateContainerConfigError'}}
spec:
  containers:
  - name: c
    image: busybox:1
    command: [sh, -c, 'trap exit TERM; sleep 600 & wait']
    env: [{name: A, valueFrom: {configMapKeyRef: {name: settings, key: missing}}}]
---
apiVersion: v1
kind: Pod
metadata: {name: no-secret, annotations: {until: 'jsonpath={.status.containerStatuses[0].state.waiting.reason}=ContainerCreating', event: "FailedMount"}}
spec:
  volumes: [{name: v, secret: {secretName: missing}}]
  containers:
  - name: c
    image: busybox:1
    command: [sh, -c, 'trap exit TERM; sleep 600 & wait']
    volumeMounts: [{name: v, mountPath: /v}]
---
apiVersion: v1
kind: Pod
metadata: {name: not-root, annotations: {until: 'jsonpath={.status.containerStatuses[0].state.waiting.reason}=CreateContainerConfigError'}}
spec:
  containers:
  - name: c
    image: busybox:1
    command: [sh, -c, 'trap exit TERM; sleep 600 & wait']
    securityContext: {runAsNonRoot: true}
---
apiVersion: v1
kind: Pod
metadata: {name: too-large, annotations: {until: 'jsonpath={.status.phase}=Failed'}}
spec:
  nodeName: one
  containers:
  - name: c
    image: busybox:1
    command: [sh, -c, 'trap exit TERM; sleep 600 & wait']
    resources: {requests: {cpu: 1000}}
---
apiVersion: v1
kind: Pod
metadata: {name: init-fails, annotations: {until: 'jsonpath={.status.phase}=Failed', logs: "yes"}}
spec:
  restartPolicy: Never
  initContainers:
  - name: init
    image: busybox:1
    command: [sh, -c, 'exit 2']
  containers:
  - name: c
    image: busybox:1
    command: [sh, -c, 'trap exit TERM; sleep 600 & wait']
---
apiVersion: v1
kind: Pod
metadata: {name: unready, annotations: {until: 'jsonpath={.status.phase}=Running', event: "Unhealthy"}}
spec:
  containers:
  - name: c
    image: busybox:1
    command: [sh, -c, 'trap exit TERM; sleep 600 & wait']
    readinessProbe: {exec: {command: [sh, -c, "echo not yet; exit 1"]}, periodSeconds: 1}
---
apiVersion: v1
kind: Pod
metadata: {name: refused, annotations: {until: 'jsonpath={.status.phase}=Running', event: "Unhealthy"}}
spec:
  containers:
  - name: c
    image: busybox:1
    command: [sh, -c, 'trap exit TERM; sleep 600 & wait']
    readinessProbe: {httpGet: {port: 81}, periodSeconds: 1}
  - name: d
    image: busybox:1
    command: [sh, -c, 'trap exit TERM; sleep 600 & wait']
    readinessProbe: {tcpSocket: {port: 82}, periodSeconds: 1}
---
apiVersion: v1
kind: Pod
metadata: {name: not-alive, annotations: {until: 'jsonpath={.status.phase}=Failed'}}
spec:
  restartPolicy: Never
  containers:
  - name: c
    image: busybox:1
    command: [sh, -c, 'trap "exit 5" TERM; sleep 600 & wait']
    livenessProbe: {exec: {command: ["false"]}, initialDelaySeconds: 3, failureThreshold: 1}
---
apiVersion: v1
kind: Pod
metadata: {name: not-started, annotations: {until: 'jsonpath={.status.phase}=Running', event: "Unhealthy"}}
spec:
  containers:
  - name: c
    image: busybox:1
    command: [sh, -c, 'trap exit TERM; sleep 600 & wait']
    startupProbe: {exec: {command: ["false"]}, periodSeconds: 1, failureThreshold: 600}
    livenessProbe: {exec: {command: ["false"]}, failureThreshold: 1}
---
apiVersion: v1
kind: Pod
metadata: {name: probed, annotations: {until: 'condition=Ready', unordered: "yes"}}
spec:
  volumes: [{name: trace, hostPath: {path: /run/rig/trace}}]
  containers:
  - name: c
    image: busybox:1
    volumeMounts: [{name: trace, mountPath: /trace}]
    readinessProbe:
      httpGet: {port: 80, path: "/he alth?a=b", httpHeaders: [{name: x-own, value: v}]}
      initialDelaySeconds: 3
      timeoutSeconds: 10
    command: [nc, -l, -k, -p, "80", -e, sh, -c,
      'while read -r line && [ ${#line} -gt 1 ]; do echo "$line" >>/trace/probed; done; printf "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n"']
---
apiVersion: v1
kind: Pod
metadata: {name: redirected, annotations: {until: 'condition=Ready', unordered: "yes", event: "ProbeWarning"}}
spec:
  volumes: [{name: trace, hostPath: {path: /run/rig/trace}}]
  containers:
  - name: c
    image: busybox:1
    volumeMounts: [{name: trace, mountPath: /trace}]
    readinessProbe: {httpGet: {port: 80}, initialDelaySeconds: 3, timeoutSeconds: 10}
    command: [nc, -l, -k, -p, "80", -e, sh, -c,
      'while read -r line && [ ${#line} -gt 1 ]; do echo "$line" >>/trace/redirected; done; printf "HTTP/1.1 302 Found\r\nLocation: http://elsewhere.invalid/\r\nContent-Length: 0\r\n\r\n"']
---
apiVersion: v1
kind: Pod
metadata: {name: hook-fails, annotations: {until: 'jsonpath={.status.phase}=Failed'}}
spec:
  restartPolicy: Never
  terminationGracePeriodSeconds: 2
  containers:
  - name: c
    image: busybox:1
    command: [sleep, "600"]
    lifecycle: {postStart: {exec: {command: [sh, -c, "echo no; exit 4"]}}}
---
apiVersion: v1
kind: Pod
metadata: {name: ordered, annotations: {until: 'condition=Ready', delete: "yes"}}
spec:
  volumes: [{name: trace, hostPath: {path: /run/rig/trace}}]
  initContainers:
  - name: first
    image: busybox:1
    command: [sh, -c, 'trap "echo first TERM >>/trace/ordered; exit" TERM; echo first started >>/trace/ordered; touch /tmp/up; sleep 600 & wait']
    volumeMounts: [{name: trace, mountPath: /trace}]
    restartPolicy: Always
    startupProbe: {exec: {command: [test, -e, /tmp/up]}, initialDelaySeconds: 2, periodSeconds: 1, timeoutSeconds: 10}
  - name: init
    image: busybox:1
    command: [sh, -c, 'echo init >>/trace/ordered']
    volumeMounts: [{name: trace, mountPath: /trace}]
  - name: second
    image: busybox:1
    command: [sh, -c, 'trap "echo second TERM >>/trace/ordered; exit" TERM; echo second started >>/trace/ordered; touch /tmp/up; sleep 600 & wait']
    volumeMounts: [{name: trace, mountPath: /trace}]
    restartPolicy: Always
    startupProbe: {exec: {command: [test, -e, /tmp/up]}, initialDelaySeconds: 2, periodSeconds: 1, timeoutSeconds: 10}
  containers:
  - name: c
    image: busybox:1
    command: [sh, -c, 'trap "echo main TERM >>/trace/ordered; exit" TERM; echo main started >>/trace/ordered; touch /tmp/up; sleep 600 & wait']
    volumeMounts: [{name: trace, mountPath: /trace}]
    startupProbe: {exec: {command: [test, -e, /tmp/up]}, initialDelaySeconds: 2, periodSeconds: 1, timeoutSeconds: 10}
    lifecycle: {preStop: {exec: {command: [sh, -c, "echo preStop >>/trace/ordered"]}}}
---
apiVersion: v1
kind: Pod
metadata: {name: out-of-memory, annotations: {until: 'jsonpath={.status.phase}=Failed'}}
spec:
  restartPolicy: Never
  containers:
  - name: c
    image: busybox:1
    command: [probe, memory, "128"]
    resources: {limits: {memory: 32Mi}}
---
apiVersion: v1
kind: Pod
metadata: {name: surroundings, annotations: {until: 'jsonpath={.status.phase}=Succeeded', unordered: "yes"}}
spec:
  restartPolicy: Never
  hostname: own
  subdomain: sub
  hostAliases: [{ip: 192.0.2.9, hostnames: [a, b]}]
  dnsConfig: {searches: [example.test], options: [{name: ndots, value: "2"}, {name: edns0}]}
  volumes: [{name: trace, hostPath: {path: /run/rig/trace}}]
  containers:
  - name: c
    image: busybox:1
    command: [sh, -c, '{ env | sort; cat /etc/hosts /etc/resolv.conf; hostname; id; umask; } >/trace/surroundings']
    volumeMounts: [{name: trace, mountPath: /trace}]
    envFrom: [{prefix: P_, configMapRef: {name: settings}}]
    env:
    - {name: IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
    - {name: BOTH, value: "$(P_a)-$(MISSING)-$$(P_b)"}
    - {name: MEMORY, valueFrom: {resourceFieldRef: {resource: requests.memory, divisor: 1Mi}}}
    resources: {requests: {memory: 1500Ki}}
---
apiVersion: v1
kind: Pod
metadata: {name: owned-by-user, annotations: {until: 'jsonpath={.status.phase}=Succeeded', unordered: "yes"}}
spec:
  restartPolicy: Never
  securityContext: {runAsUser: 1000}
  volumes:
  - {name: trace, hostPath: {path: /run/rig/trace}}
  - {name: empty, emptyDir: {}}
  - {name: map, configMap: {name: settings, items: [{key: a, path: sub/a, mode: 0400}, {key: b, path: b}]}}
  containers:
  - name: c
    image: busybox:1
    command: [sh, -c, 'stat -Lc "%n %a %u %g" /empty /map /map/sub /map/b /map/sub/a /var/run/secrets/*/*/* /etc/hosts /dev/termination-log >/trace/owned-by-user; true']
    volumeMounts: [{name: trace, mountPath: /trace}, {name: empty, mountPath: /empty}, {name: map, mountPath: /map}]
---
apiVersion: v1
kind: Pod
metadata: {name: owned-by-group, annotations: {until: 'jsonpath={.status.phase}=Succeeded', unordered: "yes"}}
spec:
  restartPolicy: Never
  securityContext: {runAsUser: 1000, fsGroup: 2000}
  volumes:
  - {name: trace, hostPath: {path: /run/rig/trace}}
  - {name: empty, emptyDir: {}}
  - {name: map, configMap: {name: settings, items: [{key: a, path: sub/a, mode: 0400}, {key: b, path: b}]}}
  containers:
  - name: c
    image: busybox:1
    command: [sh, -c, 'stat -Lc "%n %a %u %g" /empty /map /map/sub /map/b /map/sub/a /var/run/secrets/*/*/* /etc/hosts /dev/termination-log >/trace/owned-by-group; true']
    volumeMounts: [{name: trace, mountPath: /trace}, {name: empty, mountPath: /empty}, {name: map, mountPath: /map}]
