{{- $name := include "phxqueue.name" . -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
spec:
  maxUnavailable: 1
  # By default, two unready pods would block every eviction, including those that replace them with a repaired revision.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {{ include "phxqueue.labels" . }}
