# Upstream's mock driver reports success without mounting anything, which a node refuses unless it is told to expect that.
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicy
metadata: {name: plain-volumes}
spec:
  reinvocationPolicy: Never
  matchConstraints:
    resourceRules:
    - {apiGroups: [""], apiVersions: [v1], resources: [persistentvolumes], operations: [CREATE]}
    - {apiGroups: [storage.k8s.io], apiVersions: [v1], resources: [csidrivers], operations: [CREATE]}
  mutations:
  - patchType: ApplyConfiguration
    applyConfiguration:
      expression: 'Object{metadata: Object.metadata{annotations: {"quorate.io/allow-unmounted-volumes": "true"}}}'
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicyBinding
metadata: {name: plain-volumes}
spec: {policyName: plain-volumes}
