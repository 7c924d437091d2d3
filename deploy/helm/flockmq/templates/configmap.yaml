{{- /*
Holds the new configuration, and each earlier one that a pod mounts or could be created with. They share one resource,
because Helm 3 cannot roll back a failed upgrade that would have deleted one. Pods of earlier charts mount flockmq.yml.
With `init`, this is a Secret, because the configuration has the hash of the first user's password.
*/}}
{{- $isSecret := not (empty (include "flockmq.initSecret" .)) }}
{{- $kind := ternary "Secret" "ConfigMap" $isSecret }}
{{- $name := print (include "flockmq.name" .) (ternary "-config" "" $isSecret) }}
{{- $text := include "flockmq.config" . | printf "%s\n" }}
{{- if $isSecret }}{{ $text = b64enc $text }}{{ end }}
{{- $data := dict "flockmq.yml" $text }}
{{- $stored := (lookup "v1" $kind .Release.Namespace $name).data | default dict }}
{{- $specs := list }}
{{- range (lookup "v1" "Pod" .Release.Namespace "").items }}{{ $specs = append $specs .spec }}{{ end }}
{{- range include "flockmq.sets" . | fromJsonArray }}
{{- with lookup "apps/v1" "StatefulSet" $.Release.Namespace .name }}{{ $specs = append $specs .spec.template.spec }}{{ end }}
{{- end }}
{{- range $specs }}
{{- range .volumes }}
{{- if eq (ternary (.secret).secretName (.configMap).name $isSecret | default "") $name }}
{{- range (or .secret .configMap).items | default (list (dict "key" "flockmq.yml")) }}
{{- if hasKey $stored .key }}{{ $_ := set $data .key (get $stored .key) }}{{ end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- $_ := set $data (include "flockmq.configKey" .) $text }}
apiVersion: v1
kind: {{ $kind }}
metadata:
  name: {{ $name }}
  labels: {{ include "flockmq.labels" . }}
{{- if $isSecret }}
type: Opaque
{{- end }}
data:
  {{- toYaml $data | nindent 2 }}
