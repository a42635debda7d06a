apiVersion: v1
kind: Pod
metadata:
  name: {{ .Release.Name }}-test
  annotations:
    helm.sh/hook: test
spec:
  restartPolicy: Never
  containers:
    - name: test
      image: busybox:1
      command: [sh, -c, "until probe fetch http://{{ .Release.Name }}/ 2>/dev/null | grep '^{{ .Values.page }}$'; do sleep 0.2; done"]
