{{- if .Values.podDisruptionBudget.enabled }}
# Evict one pod at a time, because a range with three replicas needs two for its quorum.
# All storage nodes share this budget, because the voters of the metadata can be in any of their StatefulSets.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "flockmq.name" . }}
  labels: {{ include "flockmq.labels" . }}
spec:
  maxUnavailable: 1
  selector:
    {{- include "flockmq.votingPods" . | nindent 4 }}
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
