{{- if .Values.tls.certManager.enabled }}
{{- $name := include "phxqueue.name" . }}
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $name }}
  labels: {{ include "phxqueue.labels" . }}
spec:
  secretName: {{ include "phxqueue.tlsSecret" . }}
  commonName: {{ $name }}
  # This unit gives the certificate the role of a node.
  subject: { organizationalUnits: [phxqueue-node] }
  usages: [digital signature, server auth, client auth]
  privateKey: { algorithm: ECDSA, size: 256 }
  dnsNames: {{- append (include "phxqueue.hosts" . | splitList ",") "localhost" | toYaml | nindent 4 }}
  ipAddresses: [127.0.0.1, "::1"]
  issuerRef: {{ .Values.tls.certManager.issuerRef | default (dict "name" $name) | toJson }}
{{- if not .Values.tls.certManager.issuerRef }}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: {{ $name }}
  labels: {{ include "phxqueue.labels" . }}
spec:
  ca: { secretName: {{ $name }}-issuer }
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $name }}-issuer
  labels: {{ include "phxqueue.labels" . }}
spec:
  secretName: {{ $name }}-issuer
  commonName: {{ $name }} CA
  isCA: true
  duration: 87600h
  # A new key would lock out every client that has the old ca.crt.
  privateKey: { algorithm: ECDSA, size: 256, rotationPolicy: Never }
  issuerRef: { name: {{ $name }}-self-signed }
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: {{ $name }}-self-signed
  labels: {{ include "phxqueue.labels" . }}
spec:
  selfSigned: {}
{{- end }}
{{- end }}
