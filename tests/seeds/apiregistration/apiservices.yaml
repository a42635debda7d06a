apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata: {name: v1.local.example.com}
spec: {group: local.example.com, version: v1, groupPriorityMinimum: 100, versionPriority: 10}
probes:
- spec: {group: null, version: v2, versionPriority: 1001, caBundle: QQ==, insecureSkipTLSVerify: true}
- spec: {service: {namespace: a, name: b}, caBundle: QQ==}
- spec: {service: {port: 0}, caBundle: QQ==, insecureSkipTLSVerify: true}
- status: {conditions: [{type: Available, status: Maybe}]}
