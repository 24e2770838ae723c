apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "phxqueue.name" . }}-scripts
  labels: {{ include "phxqueue.labels" . }}
data: {{- (.Files.Glob "files/*.{mjs,sh}").AsConfig | nindent 2 }}
