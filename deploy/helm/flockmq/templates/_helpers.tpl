{{/* The name of the resources. A StatefulSet's name has at most 52 characters. */}}
{{- define "flockmq.name" -}}
{{- $name := contains "flockmq" .Release.Name | ternary .Release.Name (printf "%s-flockmq" .Release.Name) -}}
{{- $name | trunc 52 | trimSuffix "-" -}}
{{- end -}}

{{- define "flockmq.secretName" -}}
{{- .Values.auth.existingSecret | default (include "flockmq.name" .) -}}
{{- end -}}

{{- define "flockmq.selector" -}}
{ app.kubernetes.io/name: flockmq, app.kubernetes.io/instance: {{ quote .Release.Name }} }
{{- end -}}

{{/*
The values below are newer than the first chart. Their defaults are repeated here, because `helm upgrade --reuse-values`
does not read values.yaml.
*/}}
{{- define "flockmq.quorumWaitSeconds" -}}
{{- dig "quorumWaitSeconds" 86400 .Values.AsMap | int -}}
{{- end -}}

{{/* The number of client-facing nodes. Empty if every node has all roles. */}}
{{- define "flockmq.clientCount" -}}
{{- with dig "clientNodes" "replicaCount" 0 .Values.AsMap }}{{ int . }}{{ end -}}
{{- end -}}

{{- define "flockmq.clientsName" -}}
{{- include "flockmq.name" . | trunc 44 | trimSuffix "-" }}-clients
{{- end -}}

{{/* Selects the pods that accept clients. The selector of the storage nodes is immutable, and must not match these. */}}
{{- define "flockmq.clientSelector" -}}
{{- if include "flockmq.clientCount" . -}}
{ app.kubernetes.io/name: flockmq-clients, app.kubernetes.io/instance: {{ quote .Release.Name }} }
{{- else -}}
{{- include "flockmq.selector" . -}}
{{- end -}}
{{- end -}}

{{/*
The volume size of a StatefulSet without persistence.size. The argument is a list of the root context and the set's name.
An upgrade cannot change the size, so an existing set keeps its own. If auth.existingSecret is not found, a tool such as
Argo CD is rendering without the cluster, and the set may exist with the former default. Client nodes store no streams.
*/}}
{{- define "flockmq.volumeSize" -}}
{{- $root := first . -}}
{{- $live := lookup "apps/v1" "StatefulSet" $root.Release.Namespace (last .) -}}
{{- $secret := $root.Values.auth.existingSecret -}}
{{- if $live -}}
{{- (first $live.spec.volumeClaimTemplates).spec.resources.requests.storage -}}
{{- else if ne (last .) (include "flockmq.name" $root) -}}
20Gi
{{- else if not $secret -}}
40Gi
{{- else -}}
{{- empty (lookup "v1" "Secret" $root.Release.Namespace $secret) | ternary "20Gi" "40Gi" -}}
{{- end -}}
{{- end -}}

{{/* A label selector for all pods of the release. */}}
{{- define "flockmq.allPods" -}}
{{- if include "flockmq.clientCount" . -}}
matchLabels: { app.kubernetes.io/instance: {{ quote .Release.Name }} }
matchExpressions: [ { key: app.kubernetes.io/name, operator: In, values: [ flockmq, flockmq-clients ] } ]
{{- else -}}
matchLabels: {{ include "flockmq.selector" . }}
{{- end -}}
{{- end -}}

{{- define "flockmq.labels" -}}
{{- $more := dict "app.kubernetes.io/managed-by" .Release.Service "app.kubernetes.io/version" .Chart.AppVersion -}}
{{- include "flockmq.selector" . | fromYaml | merge $more | toJson -}}
{{- end -}}

{{/* The chart's broker configuration. The node's name, address and secrets come from the container's environment. */}}
{{- define "flockmq.baseConfig" -}}
{{- $tls := .Values.tls -}}
{{- if and $tls.requireClientCert (not $tls.secretName) }}{{ fail "tls.requireClientCert needs tls.secretName" }}{{ end -}}
{{- $plaintext := or (not $tls.secretName) $tls.keepPlaintext -}}
cluster:
  host: 0.0.0.0
  port: 7946
  {{- $port := dig "cluster" "port" 7946 .Values.config }}
  seeds:
    - "{{ include "flockmq.name" . }}-nodes:{{ $port }}"
    {{- if include "flockmq.clientCount" . }}
    - "{{ include "flockmq.clientsName" . }}:{{ $port }}"
    {{- end }}
  # Nodes of any role count towards this number. With a lower one, two groups of pods could each form a cluster.
  expect: {{ add .Values.replicaCount (include "flockmq.clientCount" .) }}
rpc:
  port: 7947
  {{- if .Values.rpcTls.secretName }}
  tls: { cert: /etc/flockmq/rpc-tls/tls.crt, key: /etc/flockmq/rpc-tls/tls.key, ca: /etc/flockmq/rpc-tls/ca.crt }
  {{- end }}
mqtt:
  listeners:
    tcp: { enabled: {{ $plaintext }}, host: 0.0.0.0, port: 1883 }
    ws: { enabled: {{ $plaintext }}, host: 0.0.0.0, port: 8083 }
    {{- if $tls.secretName }}
    {{- range $type, $port := dict "tls" 8883 "wss" 8084 }}
    {{ $type }}:
      type: {{ $type }}
      host: 0.0.0.0
      port: {{ $port }}
      tls:
        cert: /etc/flockmq/tls/tls.crt
        key: /etc/flockmq/tls/tls.key
        {{- if $tls.requireClientCert }}
        ca: /etc/flockmq/tls/ca.crt
        requireClientCert: true
        {{- end }}
    {{- end }}
    {{- end }}
api:
  host: 0.0.0.0
  port: 8091
{{- if eq (dig "plugins" "auth" "file" .Values.config) "file" }}
plugins:
  auth: file
  authFile: { path: /etc/flockmq/secret/users.yml }
{{- end }}
node:
  stopSecondsMax: 30
  workerPortsFrom: 7800
log:
  format: json
{{- end -}}

{{- define "flockmq.config" -}}
{{- mergeOverwrite (include "flockmq.baseConfig" . | fromYaml) (deepCopy .Values.config) | toYaml -}}
{{- end -}}

{{/* https if the configuration or the environment gives the HTTP API a certificate, and otherwise http. */}}
{{- define "flockmq.apiScheme" -}}
{{- $cert := ((include "flockmq.config" . | fromYaml).api.tls | default dict).cert -}}
{{- range .Values.extraEnv -}}
{{- if eq .name "FLOCKMQ_API_TLS_CERT" }}{{ $cert = or .value .valueFrom $cert }}{{ end -}}
{{- end -}}
{{- empty $cert | ternary "http" "https" -}}
{{- end -}}

{{/* The ports of the enabled MQTT listeners, by port name. */}}
{{- define "flockmq.clientPorts" -}}
{{- $ports := dict -}}
{{- range $name, $listener := (include "flockmq.config" . | fromYaml).mqtt.listeners -}}
{{- if and (dig "enabled" true $listener) (ne (dig "type" "tcp" $listener) "unix") -}}
{{- if not (and $listener.host $listener.port) -}}
{{- fail (printf "config.mqtt.listeners.%s needs a port and a host, such as 0.0.0.0" $name) -}}
{{- end -}}
{{- $portName := get (dict "tcp" "mqtt" "ws" "ws" "tls" "mqtts" "wss" "wss") $name | default (printf "mqtt-%v" $listener.port) -}}
{{- $_ := set $ports $portName $listener.port -}}
{{- end -}}
{{- end -}}
{{- if not $ports }}{{ fail "config.mqtt.listeners has no enabled listener with a port" }}{{ end -}}
{{- toYaml $ports -}}
{{- end -}}
