{{- if eq (include "flockmq.tlsMode" .) "generated" }}
{{- $name := include "flockmq.name" . }}
{{- $secret := include "flockmq.tlsSecret" . }}
{{- $service := printf "%s.%s" $name .Release.Namespace }}
{{- $hosts := concat (list $name $service (print $service ".svc") (print $service ".svc.cluster.local") "localhost" "127.0.0.1") (.Values.tls.hosts | default list) | uniq }}
{{- $stored := lookup "v1" "Secret" .Release.Namespace $secret }}
{{- $data := $stored.data | default dict }}
{{- if ne (dig "metadata" "annotations" "flockmq/hosts" "" $stored) (join "," $hosts) }}
{{- $days := 3650 }}
{{- $ca := "" }}
{{- if $stored }}
{{- if not (and (get $data "ca.crt") (get $data "ca.key")) }}{{ fail (printf "The Secret %s has no ca.crt and ca.key: name it in tls.secretName, or delete it to generate a new CA" $secret) }}{{ end }}
{{- $ca = buildCustomCert (get $data "ca.crt") (get $data "ca.key") }}
{{- else }}
{{- $ca = genCA (printf "%s CA" $name) $days }}
{{- end }}
{{- $addresses := list }}
{{- $names := list }}
{{- range $hosts }}
{{- if regexMatch "^[0-9.]+$|:" . }}{{ $addresses = append $addresses . }}{{ else }}{{ $names = append $names . }}{{ end }}
{{- end }}
{{- $server := genSignedCert $name $addresses $names $days $ca }}
{{- $data = dict "ca.crt" (b64enc $ca.Cert) "ca.key" (b64enc $ca.Key) "tls.crt" (b64enc $server.Cert) "tls.key" (b64enc $server.Key) }}
{{- end }}
# Devices trust this CA, so it outlives `helm uninstall`, like the volumes.
apiVersion: v1
kind: Secret
metadata:
  name: {{ $secret }}
  labels: {{ include "flockmq.labels" . }}
  annotations:
    helm.sh/resource-policy: keep
    flockmq/hosts: {{ join "," $hosts | quote }}
type: Opaque
data:
  {{- toYaml $data | nindent 2 }}
{{- end }}
