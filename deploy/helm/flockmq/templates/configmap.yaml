apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "flockmq.name" . }}
  labels: {{ include "flockmq.labels" . }}
data:
  flockmq.yml: |
    {{- include "flockmq.config" . | nindent 4 }}
