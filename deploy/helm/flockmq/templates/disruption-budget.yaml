{{- if .Values.podDisruptionBudget.enabled }}
# Evict one pod at a time, because a range with three replicas needs two for its quorum.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "flockmq.name" . }}
  labels: {{ include "flockmq.labels" . }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{ include "flockmq.selector" . }}
{{- if include "flockmq.clientCount" . }}
---
# Evict one client-facing pod at a time, so that the others can take its clients.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "flockmq.clientsName" . }}
  labels: {{ include "flockmq.labels" . }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{ include "flockmq.clientSelector" . }}
{{- end }}
{{- end }}
