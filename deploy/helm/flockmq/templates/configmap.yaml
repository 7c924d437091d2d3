{{- if include "flockmq.initSecret" . }}
# A Secret, because the configuration has the hash of the first user's password.
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "flockmq.name" . }}-config
  labels: {{ include "flockmq.labels" . }}
type: Opaque
data:
  flockmq.yml: {{ include "flockmq.config" . | printf "%s\n" | b64enc | quote }}
{{- else }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "flockmq.name" . }}
  labels: {{ include "flockmq.labels" . }}
data:
  flockmq.yml: |
    {{- include "flockmq.config" . | nindent 4 }}
{{- end }}
