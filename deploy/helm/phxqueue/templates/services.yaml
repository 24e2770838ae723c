{{- $name := include "phxqueue.name" . -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{ include "phxqueue.labels" . }}
  {{- with .Values.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector: {{ include "phxqueue.labels" . }}
  ports:
    - { name: api, port: 7400, targetPort: api, appProtocol: https }
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-peers
  labels: {{ include "phxqueue.labels" . }}
spec:
  clusterIP: None
  # A node becomes ready only after it has found its peers.
  publishNotReadyAddresses: true
  selector: {{ include "phxqueue.labels" . }}
  ports:
    - { name: peer, port: 7401, targetPort: peer }
