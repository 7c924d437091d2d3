{{- if .Values.auth.existingSecret }}
{{- if .Values.auth.users }}{{ fail "Set only one of auth.users and auth.existingSecret" }}{{ end }}
{{- else if not (include "flockmq.initSecret" .) }}
{{- $name := include "flockmq.name" . }}
{{- $stored := lookup "v1" "Secret" .Release.Namespace $name }}
{{- $data := $stored.data | default dict }}
{{- if $stored }}
{{- range list "cluster-secret" "api-token" }}
{{- if not (get $data .) }}{{ fail (printf "The Secret %s has no key %s: add it, or delete the Secret to generate new values" $name .) }}{{ end }}
{{- end }}
{{- else }}
# Created once, by a hook, so that it is part of no revision: `helm rollback` would undo a rotation.
# Like the volumes, it outlives `helm uninstall`.
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  labels: {{ include "flockmq.labels" . }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
type: Opaque
data:
  cluster-secret: {{ randAlphaNum 44 | b64enc | quote }}
  api-token: {{ randAlphaNum 44 | b64enc | quote }}
---
{{- end }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "flockmq.usersSecretName" . }}
  labels: {{ include "flockmq.labels" . }}
  annotations:
    helm.sh/resource-policy: keep
type: Opaque
data:
  users.yml: {{ include "flockmq.users" . | quote }}
{{- end }}
