{{/* The Secret with the files of `flockmq init`. Empty for a release without them. */}}
{{- define "flockmq.initSecret" -}}
{{- (.Values.init).secretName | default "" -}}
{{- end -}}

{{/* The configuration that `flockmq init` wrote, without the keys that describe the machine it ran on. */}}
{{- define "flockmq.initConfig" -}}
{{- $text := (.Values.init).config -}}
{{- if ne (empty $text) (empty (include "flockmq.initSecret" .)) -}}
{{- fail "Set both init.secretName and init.config: --set init.secretName=flockmq-init --set-file init.config=DIRECTORY/flockmq.yml" -}}
{{- end -}}
{{- if $text -}}
{{- if or .Values.auth.users .Values.auth.existingSecret -}}
{{- fail "auth.users and auth.existingSecret cannot be combined with init, whose Secret has the secrets and whose users are stored in the cluster" -}}
{{- end -}}
{{- $config := fromYaml $text -}}
{{- if not (and ($config.plugins).auth (($config.api).tls).cert) -}}
{{- fail "init.config must be the text of a flockmq.yml from `flockmq init`, with plugins.auth and api.tls. Pass it with --set-file" -}}
{{- end -}}
{{- range $section, $keys := dict "node" (list "name" "data" "zone") "cluster" (list "advertise") "rpc" (list "host") -}}
{{- range $keys }}{{ $_ := unset (get $config $section | default dict) . }}{{ end -}}
{{- end -}}
{{- toYaml $config -}}
{{- end -}}
{{- end -}}
