# A driver with elastic executors: the driver and two executors start together, and further executors as room allows.
# A pod's role is its label scheduling.quorate.io/role, or else the name of its controller.
apiVersion: scheduling.k8s.io/v1beta1
kind: Workload
metadata: {name: analytics}
spec:
  podGroupTemplates:
    - {name: all, schedulingPolicy: {gang: {minCount: 3}}}
---
apiVersion: scheduling.k8s.io/v1beta1
kind: PodGroup
metadata:
  name: analytics
  annotations: {scheduling.quorate.io/role-min-counts: "driver=1,executors=2"}
spec:
  workloadRef: {workloadName: analytics, templateName: all}
  schedulingPolicy: {gang: {minCount: 3}}
---
apiVersion: v1
kind: Pod
metadata: {name: driver, labels: {scheduling.quorate.io/role: driver}}
spec:
  schedulingGroup: {podGroupName: analytics}
  containers:
    - {name: driver, image: "busybox:1", command: [sleep, "3600"], resources: {requests: {cpu: 200m}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: executors}
spec:
  replicas: 5
  selector: {matchLabels: {app: executors}}
  template:
    metadata: {labels: {app: executors}}
    spec:
      schedulingGroup: {podGroupName: analytics}
      containers:
        - {name: executor, image: "busybox:1", command: [sleep, "3600"], resources: {requests: {cpu: 100m}}}
