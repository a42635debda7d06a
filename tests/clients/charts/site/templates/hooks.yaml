{{- range list "pre-install" "post-install" "post-upgrade" "pre-rollback" "post-rollback" "pre-delete" "post-delete" }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $.Release.Name }}-{{ . }}
  labels:
    hook: {{ . }}
  annotations:
    helm.sh/hook: {{ . }}
data:
  server: {{ $.Capabilities.KubeVersion.Minor | quote }}
  installed: {{ lookup "v1" "Service" $.Release.Namespace $.Release.Name | empty | not | quote }}
---
{{- end }}
apiVersion: v1
kind: Pod
metadata:
  name: {{ .Release.Name }}-migration
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  restartPolicy: Never
  containers:
    - name: migration
      image: busybox:1
      command: [sh, -c, {{ .Values.migration | quote }}]
