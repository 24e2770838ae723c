{{- $name := include "phxqueue.name" . -}}
{{- $account := "/var/run/secrets/kubernetes.io/serviceaccount" -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}-rollout
  labels: {{ include "phxqueue.labels" . }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}-rollout
  labels: {{ include "phxqueue.labels" . }}
rules:
  - { apiGroups: [apps], resources: [statefulsets], verbs: [get], resourceNames: [{{ $name }}] }
  - { apiGroups: [""], resources: [pods], verbs: [list] }
  - apiGroups: [""]
    resources: [pods/eviction]
    verbs: [create]
    resourceNames:
      {{- range until (int .Values.replicas) }}
      - {{ $name }}-{{ . }}
      {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}-rollout
  labels: {{ include "phxqueue.labels" . }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}-rollout }
subjects:
  - { kind: ServiceAccount, name: {{ $name }}-rollout, namespace: {{ quote .Release.Namespace }} }
{{- if not (and (include "phxqueue.isRecovering" .) (include "phxqueue.isOffline" .)) }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-rollout{{ include "phxqueue.hookSuffix" . }}
  labels: {{ include "phxqueue.labels" . }}
  annotations:
    helm.sh/hook: {{ if not (include "phxqueue.isRecovering" .) }}post-upgrade,{{ end }}post-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    {{- include "phxqueue.argoHook" . | nindent 4 }}
spec:
  {{- if include "phxqueue.isOffline" . }}
  # A return to earlier values reuses their name, so their Job must be gone by then.
  ttlSecondsAfterFinished: 30
  {{- end }}
  activeDeadlineSeconds: {{ int .Values.jobs.hookTimeoutSeconds }}
  backoffLimit: 2
  template:
    {{- include "phxqueue.jobPod" . | nindent 4 }}
      serviceAccountName: {{ $name }}-rollout
      containers:
        - name: rollout
          {{- include "phxqueue.container" . | nindent 10 }}
          command: [node, /etc/scripts/rollout.mjs, {{ $name }}, {{ $account }}]
          env:
            - { name: NODE_EXTRA_CA_CERTS, value: {{ $account }}/ca.crt }
          resources: {{- toYaml .Values.jobs.resources | nindent 12 }}
          volumeMounts:
            - { name: scripts, mountPath: /etc/scripts, readOnly: true }
      volumes:
        - name: scripts
          configMap: { name: {{ $name }}-scripts }
{{- end }}
