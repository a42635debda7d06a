# An MPI-style job: its four ranks are bound together or not at all, and preempted together.
apiVersion: v1
kind: Service
metadata: {name: ranks}
spec: {clusterIP: None, ports: [{port: 22}], selector: {job-name: ranks}, publishNotReadyAddresses: true}
---
apiVersion: batch/v1
kind: Job
metadata: {name: ranks}
spec:
  backoffLimit: 0 # one rank cannot start again without the others
  completionMode: Indexed
  completions: 4
  parallelism: 4
  scheduling:
    schedulingPolicy: {gang: {}} # as many as the parallelism
    disruptionMode: {all: {}}
  template:
    spec:
      subdomain: ranks # rank 0 is ranks-0.ranks
      restartPolicy: Never
      containers:
        - name: rank
          image: busybox:1
          command: [sh, -c, "echo rank $JOB_COMPLETION_INDEX of 4; sleep 5"]
          resources: {requests: {cpu: 100m}}
