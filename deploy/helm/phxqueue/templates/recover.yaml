{{- if include "phxqueue.isRecovering" . }}
{{- $file := include "phxqueue.backupPath" (toString (.Values.restore).from) }}
{{- $args := list }}
{{- range .Values.recover.claims }}{{ $args = append $args (printf "/var/old/%s" .) }}{{ end }}
{{- if .Values.recover.dropUnusable }}{{ $args = append $args "--drop-unusable" }}{{ end }}
{{- if not (include "phxqueue.isOffline" .) }}
{{- /*
This hook replaces the StatefulSet with one that has no pods. A rollback does not run it, whereas a count of 0 in the
revision itself would stop all nodes again. The next upgrade restores the count.
*/}}
{{- $stopped := include (print .Template.BasePath "/statefulset.yaml") . | fromYaml }}
{{- $_ := set $stopped.spec "replicas" 0 }}
{{- $_ = set $stopped.metadata.labels "app.kubernetes.io/managed-by" .Release.Service }}
{{- $_ = merge $stopped.metadata.annotations (dict
  "helm.sh/hook" "post-install,post-upgrade"
  "helm.sh/hook-weight" "-1"
  "helm.sh/hook-delete-policy" "before-hook-creation"
  "meta.helm.sh/release-name" .Release.Name
  "meta.helm.sh/release-namespace" .Release.Namespace
) }}
{{ toYaml $stopped }}
---
{{- end }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "phxqueue.name" . }}-recover{{ include "phxqueue.hookSuffix" . }}
  labels: {{ include "phxqueue.labels" . }}
  annotations:
    helm.sh/hook: post-install,post-upgrade
    # The Job stays after its success, because its log has the report.
    helm.sh/hook-delete-policy: before-hook-creation
    {{- include "phxqueue.argoHook" . | nindent 4 }}
spec:
  activeDeadlineSeconds: {{ int .Values.jobs.hookTimeoutSeconds }}
  backoffLimit: 0
  template:
    {{- include "phxqueue.jobPod" . | nindent 4 }}
      automountServiceAccountToken: false
      # On its own machine, a node that is still stopping would share its volume with this pod.
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{ include "phxqueue.labels" . }}
      containers:
        - name: recover
          {{- include "phxqueue.container" . | nindent 10 }}
          command: [sh, -ec, 'mkdir -p "${0%/*}"; exec phxqueue recover --to-backup "$0" "$@"', {{ quote $file }}]
          args: {{ toJson $args }}
          # A recovery holds as much in memory as a node does.
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - { name: backups, mountPath: /var/backups }
            {{- range $at, $claim := .Values.recover.claims }}
            - { name: old-{{ $at }}, mountPath: /var/old/{{ $claim }}, readOnly: true }
            {{- end }}
      volumes:
        - name: backups
          persistentVolumeClaim: { claimName: {{ include "phxqueue.restoreClaim" . | quote }} }
        {{- range $at, $claim := .Values.recover.claims }}
        - name: old-{{ $at }}
          persistentVolumeClaim: { claimName: {{ quote $claim }} }
        {{- end }}
{{- end }}
