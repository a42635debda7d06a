apiVersion: chart.test/v1
kind: Queue
metadata: {name: "{{ .Release.Name }}"}
spec: {{ toJson .Values }}
