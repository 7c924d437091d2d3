{{- define "flockmq.image" -}}
{{- printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote -}}
{{- end -}}

{{/* The argument is a list of two dicts. Each key of the second replaces that of the first, or removes it if it is null. */}}
{{- define "flockmq.override" -}}
{{- $result := first . -}}
{{- range $key, $value := last . -}}
{{- if kindIs "invalid" $value }}{{ $_ := unset $result $key }}{{ else }}{{ $_ := set $result $key $value }}{{ end -}}
{{- end -}}
{{- toJson $result -}}
{{- end -}}

{{- define "flockmq.podSecurityContext" -}}
{{- $context := dict "runAsNonRoot" true "fsGroupChangePolicy" "OnRootMismatch" "seccompProfile" (dict "type" "RuntimeDefault") -}}
{{- if dig "fixedUser" true .Values.AsMap }}{{ $context = merge $context (dict "runAsUser" 1000 "runAsGroup" 1000 "fsGroup" 1000) }}{{ end -}}
{{- include "flockmq.override" (list $context .Values.podSecurityContext) -}}
{{- end -}}

{{- define "flockmq.securityContext" -}}
{{- $context := dict "allowPrivilegeEscalation" false "readOnlyRootFilesystem" true "capabilities" (dict "drop" (list "ALL")) -}}
{{- include "flockmq.override" (list $context .Values.securityContext) -}}
{{- end -}}

{{/* The labels of a pod. The argument is a list of the chart's own labels, which selectors depend on, and podLabels. */}}
{{- define "flockmq.podLabels" -}}
{{- merge (dict) (first .) (last . | default dict) | toJson -}}
{{- end -}}
