# Independent tasks: each pod runs as soon as there is room for it, so no PodGroup is needed.
apiVersion: batch/v1
kind: Job
metadata: {name: tasks}
spec:
  completionMode: Indexed
  completions: 6
  parallelism: 3
  template:
    spec:
      restartPolicy: Never
      containers:
        - name: task
          image: busybox:1
          command: [sh, -c, "echo task $JOB_COMPLETION_INDEX"]
          resources: {requests: {cpu: 100m}}
