{{- if .Values.auth.existingSecret }}
{{- if .Values.auth.users }}{{ fail "Set only one of auth.users and auth.existingSecret" }}{{ end }}
{{- else }}
{{- /* An upgrade must reuse the stored values: a pod with a new cluster secret could not join the others. */}}
{{- $stored := (lookup "v1" "Secret" .Release.Namespace (include "flockmq.name" .)).data | default dict }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "flockmq.name" . }}
  labels: {{ include "flockmq.labels" . }}
  annotations:
    # Like the volumes, the Secret outlives `helm uninstall`.
    helm.sh/resource-policy: keep
type: Opaque
data:
  cluster-secret: {{ get $stored "cluster-secret" | default (randAlphaNum 44 | b64enc) | quote }}
  api-token: {{ get $stored "api-token" | default (randAlphaNum 44 | b64enc) | quote }}
  users.yml: {{ coalesce (b64enc .Values.auth.users) (get $stored "users.yml") (b64enc "users: []\n") | quote }}
{{- end }}
