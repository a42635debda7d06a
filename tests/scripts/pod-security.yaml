# Every control at each level and at the versions around its changes. Templates are judged as pods are, and may be dry runs.
# kube-apiserver reads labels from a cache, so all namespaces are made first.
- {name: baseline-18, do: POST /api/v1/namespaces, body: {metadata: {name: baseline-18,
   labels: {pod-security.kubernetes.io/enforce: baseline, pod-security.kubernetes.io/enforce-version: v1.18}}}}
- {name: baseline-19, do: POST /api/v1/namespaces, body: {metadata: {name: baseline-19,
   labels: {pod-security.kubernetes.io/enforce: baseline, pod-security.kubernetes.io/enforce-version: v1.19}}}}
- {name: baseline-27, do: POST /api/v1/namespaces, body: {metadata: {name: baseline-27,
   labels: {pod-security.kubernetes.io/enforce: baseline, pod-security.kubernetes.io/enforce-version: v1.27}}}}
- {name: baseline-29, do: POST /api/v1/namespaces, body: {metadata: {name: baseline-29,
   labels: {pod-security.kubernetes.io/enforce: baseline, pod-security.kubernetes.io/enforce-version: v1.29}}}}
- {name: baseline-31, do: POST /api/v1/namespaces, body: {metadata: {name: baseline-31,
   labels: {pod-security.kubernetes.io/enforce: baseline, pod-security.kubernetes.io/enforce-version: v1.31}}}}
- {name: baseline-32, do: POST /api/v1/namespaces, body: {metadata: {name: baseline-32,
   labels: {pod-security.kubernetes.io/enforce: baseline, pod-security.kubernetes.io/enforce-version: v1.32}}}}
- {name: baseline-34, do: POST /api/v1/namespaces, body: {metadata: {name: baseline-34,
   labels: {pod-security.kubernetes.io/enforce: baseline, pod-security.kubernetes.io/enforce-version: v1.34}}}}
- {name: baseline-35, do: POST /api/v1/namespaces, body: {metadata: {name: baseline-35,
   labels: {pod-security.kubernetes.io/enforce: baseline, pod-security.kubernetes.io/enforce-version: v1.35}}}}
- {name: baseline-latest, do: POST /api/v1/namespaces, body: {metadata: {name: baseline-latest,
   labels: {pod-security.kubernetes.io/enforce: baseline, pod-security.kubernetes.io/enforce-version: latest}}}}
- {name: restricted-7, do: POST /api/v1/namespaces, body: {metadata: {name: restricted-7,
   labels: {pod-security.kubernetes.io/enforce: restricted, pod-security.kubernetes.io/enforce-version: v1.7}}}}
- {name: restricted-8, do: POST /api/v1/namespaces, body: {metadata: {name: restricted-8,
   labels: {pod-security.kubernetes.io/enforce: restricted, pod-security.kubernetes.io/enforce-version: v1.8}}}}
- {name: restricted-19, do: POST /api/v1/namespaces, body: {metadata: {name: restricted-19,
   labels: {pod-security.kubernetes.io/enforce: restricted, pod-security.kubernetes.io/enforce-version: v1.19}}}}
- {name: restricted-22, do: POST /api/v1/namespaces, body: {metadata: {name: restricted-22,
   labels: {pod-security.kubernetes.io/enforce: restricted, pod-security.kubernetes.io/enforce-version: v1.22}}}}
- {name: restricted-23, do: POST /api/v1/namespaces, body: {metadata: {name: restricted-23,
   labels: {pod-security.kubernetes.io/enforce: restricted, pod-security.kubernetes.io/enforce-version: v1.23}}}}
- {name: restricted-25, do: POST /api/v1/namespaces, body: {metadata: {name: restricted-25,
   labels: {pod-security.kubernetes.io/enforce: restricted, pod-security.kubernetes.io/enforce-version: v1.25}}}}
- {name: restricted-34, do: POST /api/v1/namespaces, body: {metadata: {name: restricted-34,
   labels: {pod-security.kubernetes.io/enforce: restricted, pod-security.kubernetes.io/enforce-version: v1.34}}}}
- {name: restricted-35, do: POST /api/v1/namespaces, body: {metadata: {name: restricted-35,
   labels: {pod-security.kubernetes.io/enforce: restricted, pod-security.kubernetes.io/enforce-version: v1.35}}}}
- {name: restricted-99, do: POST /api/v1/namespaces, body: {metadata: {name: restricted-99,
   labels: {pod-security.kubernetes.io/enforce: restricted, pod-security.kubernetes.io/enforce-version: v1.99}}}}

- {name: wild baseline-18, do: "POST /api/v1/namespaces/baseline-18/podtemplates?dryRun=All", body: &wild {metadata: {name: t},
   template: {metadata: {annotations: {seccomp.security.alpha.kubernetes.io/pod: unconfined,
      container.seccomp.security.alpha.kubernetes.io/z: unconfined, container.apparmor.security.beta.kubernetes.io/z: unconfined}},
    spec: {hostNetwork: true, hostPID: true, hostIPC: true,
      securityContext: {runAsUser: 0, runAsNonRoot: false, seLinuxOptions: {type: container_engine_t, user: u},
        seccompProfile: {type: Unconfined}, appArmorProfile: {type: Unconfined}},
      volumes: [{name: h, hostPath: {path: /}}, {name: f, nfs: {server: s, path: /}}, {name: e}],
      initContainers: [{name: i, image: i, ports: [{containerPort: 100, hostPort: 100}],
        securityContext: {privileged: true, capabilities: {add: [CHOWN, SYS_ADMIN], drop: [ALL]}, seLinuxOptions: {type: t, role: r}}}],
      containers: [{name: z, image: i, ports: [{containerPort: 80, hostPort: 80}], livenessProbe: {tcpSocket: {host: b, port: 1}},
          securityContext: {runAsUser: 0, runAsNonRoot: false, seccompProfile: {type: Unconfined}, capabilities: {add: [NET_RAW]}}},
        {name: a, image: i, lifecycle: {preStop: {httpGet: {host: a, port: 1}}}, securityContext: {appArmorProfile: {type: Unconfined}}}]}}}}
- {name: wild baseline-19, do: "POST /api/v1/namespaces/baseline-19/podtemplates?dryRun=All", body: *wild}
- {name: wild baseline-27, do: "POST /api/v1/namespaces/baseline-27/podtemplates?dryRun=All", body: *wild}
- {name: wild baseline-29, do: "POST /api/v1/namespaces/baseline-29/podtemplates?dryRun=All", body: *wild}
- {name: wild baseline-31, do: "POST /api/v1/namespaces/baseline-31/podtemplates?dryRun=All", body: *wild}
- {name: wild baseline-32, do: "POST /api/v1/namespaces/baseline-32/podtemplates?dryRun=All", body: *wild}
- {name: wild baseline-34, do: "POST /api/v1/namespaces/baseline-34/podtemplates?dryRun=All", body: *wild}
- {name: wild baseline-35, do: "POST /api/v1/namespaces/baseline-35/podtemplates?dryRun=All", body: *wild}
- {name: wild baseline-latest, do: "POST /api/v1/namespaces/baseline-latest/podtemplates?dryRun=All", body: *wild}
- {name: wild restricted-7, do: "POST /api/v1/namespaces/restricted-7/podtemplates?dryRun=All", body: *wild}
- {name: wild restricted-8, do: "POST /api/v1/namespaces/restricted-8/podtemplates?dryRun=All", body: *wild}
- {name: wild restricted-19, do: "POST /api/v1/namespaces/restricted-19/podtemplates?dryRun=All", body: *wild}
- {name: wild restricted-22, do: "POST /api/v1/namespaces/restricted-22/podtemplates?dryRun=All", body: *wild}
- {name: wild restricted-23, do: "POST /api/v1/namespaces/restricted-23/podtemplates?dryRun=All", body: *wild}
- {name: wild restricted-25, do: "POST /api/v1/namespaces/restricted-25/podtemplates?dryRun=All", body: *wild}
- {name: wild restricted-34, do: "POST /api/v1/namespaces/restricted-34/podtemplates?dryRun=All", body: *wild}
- {name: wild restricted-35, do: "POST /api/v1/namespaces/restricted-35/podtemplates?dryRun=All", body: *wild}
- {name: wild restricted-99, do: "POST /api/v1/namespaces/restricted-99/podtemplates?dryRun=All", body: *wild}

- {name: users baseline-18, do: "POST /api/v1/namespaces/baseline-18/podtemplates?dryRun=All", body: &users {metadata: {name: t},
   template: {spec: {hostUsers: false, containers: [{name: c, image: i, securityContext: {procMount: Unmasked, runAsUser: 0}}],
    securityContext: {sysctls: [{name: kernel.shm_rmid_forced, value: "1"}, {name: net.ipv4.ip_local_reserved_ports, value: "1"},
      {name: net.ipv4.tcp_fin_timeout, value: "1"}, {name: net.ipv4.tcp_rmem, value: "1"}, {name: net.ipv4.tcp_notsent_lowat, value: "1"}]}}}}}
- {name: users baseline-19, do: "POST /api/v1/namespaces/baseline-19/podtemplates?dryRun=All", body: *users}
- {name: users baseline-27, do: "POST /api/v1/namespaces/baseline-27/podtemplates?dryRun=All", body: *users}
- {name: users baseline-29, do: "POST /api/v1/namespaces/baseline-29/podtemplates?dryRun=All", body: *users}
- {name: users baseline-31, do: "POST /api/v1/namespaces/baseline-31/podtemplates?dryRun=All", body: *users}
- {name: users baseline-32, do: "POST /api/v1/namespaces/baseline-32/podtemplates?dryRun=All", body: *users}
- {name: users baseline-34, do: "POST /api/v1/namespaces/baseline-34/podtemplates?dryRun=All", body: *users}
- {name: users baseline-35, do: "POST /api/v1/namespaces/baseline-35/podtemplates?dryRun=All", body: *users}
- {name: users baseline-latest, do: "POST /api/v1/namespaces/baseline-latest/podtemplates?dryRun=All", body: *users}
- {name: users restricted-7, do: "POST /api/v1/namespaces/restricted-7/podtemplates?dryRun=All", body: *users}
- {name: users restricted-8, do: "POST /api/v1/namespaces/restricted-8/podtemplates?dryRun=All", body: *users}
- {name: users restricted-19, do: "POST /api/v1/namespaces/restricted-19/podtemplates?dryRun=All", body: *users}
- {name: users restricted-22, do: "POST /api/v1/namespaces/restricted-22/podtemplates?dryRun=All", body: *users}
- {name: users restricted-23, do: "POST /api/v1/namespaces/restricted-23/podtemplates?dryRun=All", body: *users}
- {name: users restricted-25, do: "POST /api/v1/namespaces/restricted-25/podtemplates?dryRun=All", body: *users}
- {name: users restricted-34, do: "POST /api/v1/namespaces/restricted-34/podtemplates?dryRun=All", body: *users}
- {name: users restricted-35, do: "POST /api/v1/namespaces/restricted-35/podtemplates?dryRun=All", body: *users}
- {name: users restricted-99, do: "POST /api/v1/namespaces/restricted-99/podtemplates?dryRun=All", body: *users}

- {name: windows baseline-latest, do: "POST /api/v1/namespaces/baseline-latest/podtemplates?dryRun=All", body: &windows {metadata: {name: t},
   template: {spec: {os: {name: windows}, hostNetwork: true,
    securityContext: {windowsOptions: {hostProcess: true}}, containers: [{name: c, image: i}]}}}}
- {name: windows restricted-23, do: "POST /api/v1/namespaces/restricted-23/podtemplates?dryRun=All", body: *windows}
- {name: windows restricted-25, do: "POST /api/v1/namespaces/restricted-25/podtemplates?dryRun=All", body: *windows}

- {name: old pod, do: POST /api/v1/~/pods, body: {metadata: {name: a}, spec: &plain {containers: [{name: c, image: i}]}}}
- {name: its like, do: POST /api/v1/~/pods, body: {metadata: {name: b}, spec: *plain}}
- {name: another, do: POST /api/v1/~/pods, body: {metadata: {name: c}, spec: {hostPID: true, containers: [{name: c, image: i}]}}}
- {name: bad labels, do: PATCH /api/v1/~, type: merge, body: {metadata: {labels: {pod-security.kubernetes.io/enforce: lax,
   pod-security.kubernetes.io/audit-version: v1.05, pod-security.kubernetes.io/warn: "", pod-security.kubernetes.io/other: x}}}}
- {name: bad labels at first, do: POST /api/v1/namespaces, body: {metadata: {name: bad, labels: {pod-security.kubernetes.io/warn-version: v2.1}}}}
- {name: try tighter, do: "PATCH /api/v1/~?dryRun=All", type: merge, body: &baseline {metadata: {labels: {pod-security.kubernetes.io/enforce: baseline}}}}
- {name: tighter, do: PATCH /api/v1/~, type: merge, body: {metadata: {labels: {pod-security.kubernetes.io/enforce: restricted}}}}
- {name: try looser, do: "PATCH /api/v1/~?dryRun=All", type: merge, body: *baseline}
- {name: good pod, do: POST /api/v1/~/pods, body: {metadata: {name: good}, spec: {
   securityContext: {runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}},
   containers: [{name: c, image: i, securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL], add: [NET_BIND_SERVICE]}}}]}}}
- {name: label an old pod, do: PATCH /api/v1/~/pods/a, type: merge, body: {metadata: {labels: {a: b}}}}
- {name: new image, do: PATCH /api/v1/~/pods/a, type: strategic, body: {spec: {containers: [{name: c, image: j}]}}}
- {name: plain pod, do: POST /api/v1/~/pods, body: {metadata: {name: d}, spec: *plain}}
- {name: debug, do: PATCH /api/v1/~/pods/good/ephemeralcontainers, type: merge, body: {spec: {ephemeralContainers: [{name: e, image: i}]}}}
- {name: deployment, do: POST /apis/apps/v1/~/deployments,
   body: {metadata: {name: d}, spec: {selector: {matchLabels: {a: b}}, template: {metadata: {labels: {a: b}}, spec: *plain}}}}
- {name: scale, do: PATCH /apis/apps/v1/~/deployments/d/scale, type: merge, body: {spec: {replicas: 2}}}
- {name: cron job, do: POST /apis/batch/v1/~/cronjobs, body: {metadata: {name: c},
   spec: {schedule: "0 0 * * *", jobTemplate: {spec: {template: {spec: {restartPolicy: Never, containers: [{name: c, image: i}]}}}}}}}

- {name: delete baseline-18, do: DELETE /api/v1/namespaces/baseline-18}
- {name: delete baseline-19, do: DELETE /api/v1/namespaces/baseline-19}
- {name: delete baseline-27, do: DELETE /api/v1/namespaces/baseline-27}
- {name: delete baseline-29, do: DELETE /api/v1/namespaces/baseline-29}
- {name: delete baseline-31, do: DELETE /api/v1/namespaces/baseline-31}
- {name: delete baseline-32, do: DELETE /api/v1/namespaces/baseline-32}
- {name: delete baseline-34, do: DELETE /api/v1/namespaces/baseline-34}
- {name: delete baseline-35, do: DELETE /api/v1/namespaces/baseline-35}
- {name: delete baseline-latest, do: DELETE /api/v1/namespaces/baseline-latest}
- {name: delete restricted-7, do: DELETE /api/v1/namespaces/restricted-7}
- {name: delete restricted-8, do: DELETE /api/v1/namespaces/restricted-8}
- {name: delete restricted-19, do: DELETE /api/v1/namespaces/restricted-19}
- {name: delete restricted-22, do: DELETE /api/v1/namespaces/restricted-22}
- {name: delete restricted-23, do: DELETE /api/v1/namespaces/restricted-23}
- {name: delete restricted-25, do: DELETE /api/v1/namespaces/restricted-25}
- {name: delete restricted-34, do: DELETE /api/v1/namespaces/restricted-34}
- {name: delete restricted-35, do: DELETE /api/v1/namespaces/restricted-35}
- {name: delete restricted-99, do: DELETE /api/v1/namespaces/restricted-99}
