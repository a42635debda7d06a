apiVersion: v1
kind: Namespace
metadata: {name: minimal}
probes:
- status: {phase: Terminating}
- {subresource: finalize, spec: {finalizers: [plain]}}
---
apiVersion: v1
kind: Namespace
metadata: {name: full}
spec: {finalizers: [example.com/hold]}
status: {phase: Active, conditions: [{type: NamespaceContentRemaining, status: "False", reason: R, message: m, lastTransitionTime: "2020-01-01T00:00:00Z"}]}
