{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "phxqueue.name" . }}
  labels: {{ include "phxqueue.labels" . }}
spec:
  podSelector:
    matchLabels: {{ include "phxqueue.labels" . }}
  # Egress stays open for DNS and push delivery.
  policyTypes: [Ingress]
  ingress:
    - ports: [{ port: 7400, protocol: TCP }]
      from:
        - podSelector:
            matchLabels: {{ include "phxqueue.jobLabels" . }}
        {{- with .Values.networkPolicy.apiFrom }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    - ports: [{ port: 7401, protocol: TCP }]
      from:
        - podSelector:
            matchLabels: {{ include "phxqueue.labels" . }}
        {{- with .Values.networkPolicy.peerFrom }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
{{- end }}
