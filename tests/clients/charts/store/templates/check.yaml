apiVersion: batch/v1
kind: Job
metadata:
  name: {{ .Release.Name }}-check
  annotations:
    helm.sh/hook: post-install,post-upgrade
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  activeDeadlineSeconds: 90
  template:
    metadata:
      labels: {role: client}
    spec:
      restartPolicy: Never
      containers:
      - name: check
        image: busybox:1
        command:
        - sh
        - -c
        - until timeout 3 wget -qO- http://{{ .Release.Name }}-0.{{ .Release.Name }}:8080/ 2>/dev/null | grep {{ .Values.release }}; do sleep 1; done
