{{- /* Refuses what the schema cannot see. It renders nothing. */}}
{{- $name := include "phxqueue.name" . }}
{{- /* The name of a CronJob has at most 52 characters, including "-backup". */}}
{{- if not (regexMatch "^[a-z][a-z0-9-]{0,44}$" $name) }}
{{- fail (printf "%s must begin with a letter, and have no dot and at most 45 characters: choose another release name" $name) }}
{{- end }}
{{- if and .Values.tls.existingSecret .Values.tls.certManager.enabled }}
{{- fail "set either tls.existingSecret or tls.certManager.enabled" }}
{{- end }}
{{- if and (.Values.oidc).issuer (not (and .Values.oidc.clientId .Values.oidc.roles)) }}
{{- fail "oidc.issuer needs oidc.clientId and at least one entry in oidc.roles" }}
{{- end }}

{{- range .Values.backup.recipients }}
  {{- if not (regexMatch "^age1[a-z0-9]+$" .) }}
    {{- fail "backup.recipients takes the public keys that age-keygen prints, which begin with age1" }}
  {{- end }}
{{- end }}
{{- if include "phxqueue.isFollowed" . }}
  {{- $place := .Values.backup.follow.destination | default "" }}
  {{- include "phxqueue.checkPlace" (dict "value" "backup.follow.destination" "place" $place "claim" .Values.backup.existingClaim) }}
  {{- if and (hasPrefix "s3://" $place) (not .Values.backup.recipients) }}
    {{- fail "a backup holds every message and key: for a bucket, set backup.recipients to a public key from age-keygen" }}
  {{- end }}
{{- end }}
{{- $from := (.Values.restore).from | default "" }}
{{- if eq (toString (.Values.restore).hold) "false" }}
{{- fail "every restore holds the cluster: remove restore.hold, and set restore.paused for a trial copy" }}
{{- end }}
{{- if $from }}
  {{- include "phxqueue.checkPlace" (dict "value" "restore.from" "place" $from "claim" (include "phxqueue.restoreClaim" .)) }}
  {{- /* Each pod would read a relative time differently. */}}
  {{- if not (regexMatch "^([0-9-]{10}T[0-9:.]+(Z|[+-][0-9:]{5}))?$" (.Values.restore.at | default "")) }}
    {{- fail "restore.at must be a time with a zone, such as 2030-01-07T09:14:59Z" }}
  {{- end }}
{{- end }}
{{- if include "phxqueue.isRecovering" . }}
  {{- if or (not $from) (hasPrefix "s3://" $from) }}
    {{- fail "recover.claims writes a file on a volume: name it in restore.from, such as phxqueue/recovered.backup" }}
  {{- end }}
  {{- if or .Values.restore.at .Values.restore.series }}
    {{- fail "a recovered file holds one moment: clear restore.at and restore.series" }}
  {{- end }}
  {{- if .Values.restore.identitySecret }}
    {{- fail "a recovered file is not encrypted: clear restore.identitySecret" }}
  {{- end }}
  {{- /* Helm refuses before it stops the nodes. */}}
  {{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
    {{- if and (dig "metadata" "annotations" "phxqueue/recovery" "" .) (dig "status" "readyReplicas" 0 .) }}
      {{- fail "the nodes serve, but a rollback has brought back recover.claims, which would stop them: add --set recover=null" }}
    {{- end }}
  {{- end }}
  {{- if not (include "phxqueue.isOffline" .) }}
    {{- range append .Values.recover.claims (include "phxqueue.restoreClaim" .) }}
      {{- if not (lookup "v1" "PersistentVolumeClaim" $.Release.Namespace .) }}
        {{- fail (printf "the recovery needs the claim %s, which does not exist" .) }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
{{- if and $from (gt (int .Values.replicas) 1) (eq .Values.spread.machines "required") }}
  {{- with include "phxqueue.restoreClaim" . }}
    {{- with lookup "v1" "PersistentVolumeClaim" $.Release.Namespace . }}
      {{- if not (or (has "ReadWriteMany" .spec.accessModes) (has "ReadOnlyMany" .spec.accessModes)) }}
        {{- fail (printf "every node mounts the claim %s for the restore, so it must be ReadWriteMany or ReadOnlyMany" .metadata.name) }}
      {{- end }}
    {{- end }}
  {{- end }}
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
