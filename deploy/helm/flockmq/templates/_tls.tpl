{{/*
How the clients' connections are protected. A service outside Kubernetes has no plain text, unless the values ask for it.
  given: the values have a certificate
  generated: the chart issues one
  none: plain text, inside Kubernetes or by tls.keepPlaintext
  inherited: plain text that a chart before 0.9.0 has exposed. Only then does the StatefulSet not record the mode.
The result is kept in the values, because many templates need it, and each lookup is a request to the API server.
*/}}
{{- define "flockmq.tlsMode" -}}
{{- if not .Values.tlsMode }}{{ $_ := set .Values "tlsMode" (include "flockmq.findTlsMode" .) }}{{ end -}}
{{- .Values.tlsMode -}}
{{- end -}}

{{- define "flockmq.findTlsMode" -}}
{{- $name := include "flockmq.name" . -}}
{{- $advice := "Set tls.secretName to a Secret with a certificate, or tls.keepPlaintext=true to send passwords in clear text" -}}
{{- if or .Values.tls.secretName (include "flockmq.initSecret" .) -}}
given
{{- else -}}
{{- $previous := dig "metadata" "annotations" "flockmq/tls-mode" "" (lookup "apps/v1" "StatefulSet" .Release.Namespace $name) -}}
{{- if eq $previous "generated" -}}
generated
{{- else if or (eq .Values.service.type "ClusterIP") .Values.tls.keepPlaintext -}}
none
{{- else -}}
{{- $service := lookup "v1" "Service" .Release.Namespace $name -}}
{{- $hasListener := false -}}
{{- $listeners := (.Values.config.mqtt).listeners | default dict -}}
{{- range $listeners }}{{ if has (.).type (list "tls" "wss" "https") }}{{ $hasListener = true }}{{ end }}{{ end -}}
{{- if and $hasListener (eq (toString ($listeners.tcp).enabled) "false") (eq (toString ($listeners.ws).enabled) "false") (not (.Values.httpDevices).enabled) -}}
given
{{- else if eq (dig "spec" "type" "" $service) "ClusterIP" -}}
{{- fail (printf "service.type %s would expose the listeners without TLS, which clients may be using. %s" .Values.service.type $advice) -}}
{{- else if and $service (not $previous) -}}
inherited
{{- else if and .Values.auth.existingSecret (not (lookup "v1" "Secret" .Release.Namespace .Values.auth.existingSecret)) -}}
{{- fail (printf "service.type %s needs TLS. The chart cannot see auth.existingSecret, as in Argo CD, so it could not keep a generated certificate. %s" .Values.service.type $advice) -}}
{{- else -}}
{{- ternary "given" "generated" $hasListener -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* The Secret with the listeners' tls.crt and tls.key. Empty if there is none. */}}
{{- define "flockmq.tlsSecret" -}}
{{- eq (include "flockmq.tlsMode" .) "generated" | ternary (printf "%s-generated-tls" (include "flockmq.name" .)) .Values.tls.secretName -}}
{{- end -}}
