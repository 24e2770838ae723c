{{- /* Refuses what the schema cannot see. It renders nothing. */}}
{{- $name := include "phxqueue.name" . }}
{{- /* The name of a CronJob has at most 52 characters, including "-backup". */}}
{{- if not (regexMatch "^[a-z][a-z0-9-]{0,44}$" $name) }}
{{- fail (printf "%s must begin with a letter, and have no dot and at most 45 characters: choose another release name" $name) }}
{{- end }}
{{- if and .Values.tls.existingSecret .Values.tls.certManager.enabled }}
{{- fail "set either tls.existingSecret or tls.certManager.enabled" }}
{{- end }}

{{- $members := 0 }}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
  {{- /* kubectl scale may have changed spec.replicas. */}}
  {{- $members = dig "metadata" "annotations" "phxqueue/members" .spec.replicas . | int }}
{{- else }}
  {{- /* The volumes outlive a release. The highest one tells the size of its cluster. */}}
  {{- range $ordinal, $size := list 1 3 3 5 5 }}
    {{- if lookup "v1" "PersistentVolumeClaim" $.Release.Namespace (printf "data-%s-%d" $name $ordinal) }}
      {{- $members = $size }}
    {{- end }}
  {{- end }}
{{- end }}
{{- if and $members (ne $members (int .Values.replicas)) }}
{{- fail (printf "replicas must stay %d: the volumes data-%s-* hold a cluster of that size, whose members do not follow the pods. For another size, install a release with another name" $members $name) }}
{{- end }}
