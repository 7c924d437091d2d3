{{/*
An upgrade does not undo a change that kubectl has made to the number of pods or to the users. If the value is the same as
in the previous revision, the change stays. If the value differs from both, the upgrade is refused: Helm 3 would discard
the change, and Helm 4 would fail halfway. The StatefulSets' annotations record the previous values.
*/}}

{{/*
The program other than Helm that has last written a field, or nothing. The argument is a list of a live resource and the
two keys of the field. Programs that embed Helm have other names, but also write its label.
*/}}
{{- define "flockmq.editor" -}}
{{- $editor := "" -}}
{{- range dig "metadata" "managedFields" list (first .) -}}
{{- $fields := .fieldsV1 | default dict -}}
{{- $isHelm := or (contains "helm" (lower .manager)) (hasKey (dig "f:metadata" "f:labels" dict $fields) "f:app.kubernetes.io/managed-by") -}}
{{- if and (not $isHelm) (hasKey (dig (print "f:" (index $ 1)) dict $fields) (print "f:" (index $ 2))) }}{{ $editor = .manager }}{{ end -}}
{{- end -}}
{{- $editor -}}
{{- end -}}

{{/* The number of pods of a StatefulSet. The argument is a list of the root context and an entry of flockmq.sets. */}}
{{- define "flockmq.replicas" -}}
{{- $set := last . -}}
{{- $count := int $set.replicas -}}
{{- $live := lookup "apps/v1" "StatefulSet" (first .).Release.Namespace $set.name -}}
{{- $editor := include "flockmq.editor" (list $live "spec" "replicas") -}}
{{- if and $editor (ne (int $live.spec.replicas) $count) -}}
{{- if ne (dig "metadata" "annotations" "flockmq/replica-count" "" $live) (toString $count) -}}
{{- $key := list $set.valuesKey "replicaCount" | compact | join "." -}}
{{- $advice := printf "Add --set %s=%d, or first scale it to %d with kubectl: see \"Scale down\" in docs/operations/kubernetes.md" $key (int $live.spec.replicas) $count -}}
{{- fail (printf "%s has scaled the StatefulSet %s to %d pods, but %s is %d. %s" $editor $set.name (int $live.spec.replicas) $key $count $advice) -}}
{{- end -}}
{{- $count = int $live.spec.replicas -}}
{{- end -}}
{{- $count -}}
{{- end -}}

{{/* The users file in Base64. */}}
{{- define "flockmq.users" -}}
{{- $name := include "flockmq.name" . -}}
{{- $live := lookup "apps/v1" "StatefulSet" .Release.Namespace $name -}}
{{- $secret := lookup "v1" "Secret" .Release.Namespace (include "flockmq.usersSecretName" .) -}}
{{- /* Earlier charts keep the users in the other Secret, which is the current one while the pods mount it. */ -}}
{{- if or (not $secret.data) (contains (printf `"secretName":%q` $name) (toJson (dig "spec" "template" dict $live))) -}}
{{- $secret = lookup "v1" "Secret" .Release.Namespace $name -}}
{{- end -}}
{{- $stored := get ($secret.data | default dict) "users.yml" -}}
{{- $users := coalesce (b64enc .Values.auth.users) $stored (b64enc "users: []\n") -}}
{{- $editor := include "flockmq.editor" (list $secret "data" "users.yml") -}}
{{- if and $editor $stored (ne $stored $users) -}}
{{- if ne (dig "metadata" "annotations" "flockmq/users-checksum" "" $live) (sha256sum .Values.auth.users) -}}
{{- $advice := "To keep the Secret's users, add --set auth.users= and drop any --set-file for it. To replace them, first write the same file to the Secret" -}}
{{- fail (printf "%s has changed the users in the Secret %s, and auth.users differs. %s" $editor $secret.metadata.name $advice) -}}
{{- end -}}
{{- $users = $stored -}}
{{- end -}}
{{- $users -}}
{{- end -}}
