topology: {members: 1, nodes: 2}
images: [~/.cache/quorate/images/busybox.tar]
manifests: [application.yaml]
load:
- name: calls
  exec: [sh, -c, "wget -T 1 -qO- http://store:8080/cgi-bin/keys?none"]
  pods: app=client
  rate: 2
  timeout: 3s
- name: keys
  http: "http://store:8080/cgi-bin/keys?{id}"
  body: "value {id}"
  headers: {Content-Type: text/x-test}
  contains: stored text/x-test
  readBack: "http://store:8080/cgi-bin/keys?{id}"
  rate: 2
- {name: tls, http: "https://kubernetes/livez", contains: ok, rate: 2}
faults:
- {partition: pods/app=client, from: pods/app=store, for: 3s}
- {cut: pods/app=client, to: pods/app=store, for: 3s}
- {loss: pods/app=store, rate: 30%, for: 3s}
- {delay: pods/app=store, to: pods/app=client, by: 150ms, for: 3s}
- {delay: pod/app=store, by: 100ms, jitter: 20ms, for: 3s}
- {failDns: pods/app=client, for: 3s}
- {stress: pod/app=store, cpu: 2, memory: 32Mi, for: 3s}
- {crash: pod/app=store, container: httpd}
expect:
- noAcknowledgedWriteLost
- errorRate: {load: tls, atMost: 0%}
