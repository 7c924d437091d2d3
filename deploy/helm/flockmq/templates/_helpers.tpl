{{/* The name of the resources. A StatefulSet's name has at most 52 characters. */}}
{{- define "flockmq.name" -}}
{{- $name := contains "flockmq" .Release.Name | ternary .Release.Name (printf "%s-flockmq" .Release.Name) -}}
{{- .Values.fullnameOverride | default $name | trunc 52 | trimSuffix "-" -}}
{{- end -}}

{{- define "flockmq.secretName" -}}
{{- coalesce (include "flockmq.initSecret" .) .Values.auth.existingSecret (include "flockmq.name" .) -}}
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

{{- define "flockmq.zone" -}}
{{- $defaults := dict "enabled" true "label" "topology.kubernetes.io/zone" "spread" "preferred" "rbac" "auto" "serviceAccount" "" -}}
{{- range $key, $value := .Values.zone }}{{ $_ := set $defaults $key $value }}{{ end -}}
{{- if eq (toString $defaults.rbac) "auto" }}{{ $_ := set $defaults "rbac" (eq (include "flockmq.hasZoneRbac" .) "true") }}{{ end -}}
{{- toJson $defaults -}}
{{- end -}}

{{/*
Whether the installed release has the ClusterRole. A namespace's administrator may not look that up, so the StatefulSet
records it. Chart 0.4.0 wrote no such annotation, and had the ClusterRole by default wherever it looked up zones.
*/}}
{{- define "flockmq.hasZoneRbac" -}}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace (include "flockmq.name" .) -}}
{{- dig "metadata" "annotations" "flockmq/zone-rbac" (contains "K8S_ZONE_LABEL" (toJson .spec)) . -}}
{{- end -}}
{{- end -}}

{{/* The Secret with users.yml. */}}
{{- define "flockmq.usersSecretName" -}}
{{- .Values.auth.existingSecret | default (printf "%s-users" (include "flockmq.name" .)) -}}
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
The StatefulSets of the release, as a JSON list. The first is the main one, which has the roles that no other has.
  valuesKey: the section of the values that overrides the top-level ones
  app, selector: the pods' label app.kubernetes.io/name, and all their labels
  service, readyService: the headless services of all its pods and, if they may hold votes, of the ready ones
  roles: empty if the main set is the only one. Every node has the api role, because the preStop hook uses it.
*/}}
{{- define "flockmq.sets" -}}
{{- $name := include "flockmq.name" . -}}
{{- $others := list -}}
{{- $remaining := list -}}
{{- range $role := list "mqtt" "dist" "inbox" "retain" -}}
{{- $suffix := eq $role "mqtt" | ternary "clients" $role -}}
{{- $key := eq $role "mqtt" | ternary "clientNodes" (print $role "Nodes") -}}
{{- with dig "replicaCount" 0 (get $.Values $key | default dict) -}}
{{- if dig "node" "roles" "" $.Values.config }}{{ fail (printf "config.node.roles cannot be combined with %s, which sets the roles" $key) }}{{ end -}}
{{- $own := printf "%s-%s" ($name | trunc 44 | trimSuffix "-") $suffix -}}
{{- $set := dict "name" $own "valuesKey" $key "app" (print "flockmq-" $suffix) "service" $own "replicas" . "roles" (list $role "api") -}}
{{- if ne $role "mqtt" }}{{ $_ := set $set "readyService" (print $own "-ready") }}{{ end -}}
{{- $others = append $others $set -}}
{{- else -}}
{{- $remaining = append $remaining $role -}}
{{- end -}}
{{- end -}}
{{- if and $remaining (not .Values.replicaCount) -}}
{{- fail (printf "replicaCount must be at least 1, because no other nodes have these node roles: %s" (join ", " $remaining)) -}}
{{- end -}}
{{- $main := dict "name" $name "valuesKey" "" "app" "flockmq" "service" (print $name "-nodes") "readyService" (print $name "-ready") -}}
{{- $_ := set $main "replicas" .Values.replicaCount -}}
{{- $_ = set $main "roles" (empty $others | ternary list (append $remaining "api")) -}}
{{- $sets := prepend $others $main -}}
{{- range $sets -}}
{{- $_ = set . "selector" (printf "{ app.kubernetes.io/name: %s, app.kubernetes.io/instance: %q }" .app $.Release.Name) -}}
{{- end -}}
{{- toJson $sets -}}
{{- end -}}

{{- define "flockmq.nodeCount" -}}
{{- $count := 0 -}}
{{- range include "flockmq.sets" . | fromJsonArray }}{{ $count = add $count .replicas }}{{ end -}}
{{- $count -}}
{{- end -}}

{{/*
The volume size of a StatefulSet without persistence.size. The argument is a list of the root context and the set's name.
An upgrade cannot change the size, so an existing set keeps its own. If auth.existingSecret is not found, a tool such as
Argo CD is rendering without the cluster, and the set may exist with the former default. Only inbox nodes store streams.
*/}}
{{- define "flockmq.volumeSize" -}}
{{- $root := first . -}}
{{- $live := lookup "apps/v1" "StatefulSet" $root.Release.Namespace (last .) -}}
{{- $secret := $root.Values.auth.existingSecret -}}
{{- if $live -}}
{{- (first $live.spec.volumeClaimTemplates).spec.resources.requests.storage -}}
{{- else if ne (last .) (include "flockmq.name" $root) -}}
{{- hasSuffix "-inbox" (last .) | ternary "40Gi" "20Gi" -}}
{{- else if not $secret -}}
40Gi
{{- else -}}
{{- empty (lookup "v1" "Secret" $root.Release.Namespace $secret) | ternary "20Gi" "40Gi" -}}
{{- end -}}
{{- end -}}

{{/* A label selector for the pods of some StatefulSets. The argument is a list of the root context and their `app` labels. */}}
{{- define "flockmq.podsOf" -}}
{{- if gt (len (last .)) 1 -}}
matchLabels: { app.kubernetes.io/instance: {{ quote (first .).Release.Name }} }
matchExpressions: [ { key: app.kubernetes.io/name, operator: In, values: [ {{ join ", " (last .) }} ] } ]
{{- else -}}
matchLabels: { app.kubernetes.io/name: {{ first (last .) }}, app.kubernetes.io/instance: {{ quote (first .).Release.Name }} }
{{- end -}}
{{- end -}}

{{/* A label selector for all pods of the release. */}}
{{- define "flockmq.allPods" -}}
{{- $apps := list -}}
{{- range include "flockmq.sets" . | fromJsonArray }}{{ $apps = append $apps .app }}{{ end -}}
{{- include "flockmq.podsOf" (list . $apps) -}}
{{- end -}}

{{/* A label selector for the pods that may hold votes. The voters of the cluster's metadata can be in any of their sets. */}}
{{- define "flockmq.votingPods" -}}
{{- $apps := list -}}
{{- range include "flockmq.sets" . | fromJsonArray }}{{ if .readyService }}{{ $apps = append $apps .app }}{{ end }}{{ end -}}
{{- include "flockmq.podsOf" (list . $apps) -}}
{{- end -}}

{{- define "flockmq.labels" -}}
{{- $more := dict "app.kubernetes.io/managed-by" .Release.Service "app.kubernetes.io/version" .Chart.AppVersion -}}
{{- include "flockmq.selector" . | fromYaml | merge $more | toJson -}}
{{- end -}}

{{/*
The chart's broker configuration. The node's name and address come from the container's environment, and so do its
secrets without `init`. In a pod with an IPv6 address, the node reads 0.0.0.0 as `::`.
*/}}
{{- define "flockmq.baseConfig" -}}
{{- $tls := .Values.tls -}}
{{- if and $tls.requireClientCert (not $tls.secretName) }}{{ fail "tls.requireClientCert needs tls.secretName" }}{{ end -}}
{{- $init := include "flockmq.initSecret" . -}}
{{- $initPem := dict "cert" "/etc/flockmq/init/tls-cert.pem" "key" "/etc/flockmq/init/tls-key.pem" -}}
{{- $pem := empty $init | ternary dict $initPem -}}
{{- $mode := include "flockmq.tlsMode" . -}}
{{- $tlsSecret := include "flockmq.tlsSecret" . -}}
{{- if $tlsSecret }}{{ $pem = dict "cert" "/etc/flockmq/tls/tls.crt" "key" "/etc/flockmq/tls/tls.key" }}{{ end -}}
{{- if $tls.requireClientCert }}{{ $pem = merge $pem (dict "ca" "/etc/flockmq/tls/ca.crt" "requireClientCert" true) }}{{ end -}}
{{- $plaintext := or (has $mode (list "none" "inherited")) $tls.keepPlaintext -}}
{{- $mqttHost := hasSuffix "DualStack" (.Values.service.ipFamilyPolicy | default "") | ternary "::" "0.0.0.0" | quote -}}
cluster:
  host: 0.0.0.0
  port: 7946
  {{- if $init }}
  secretFile: /etc/flockmq/init/cluster-secret
  {{- end }}
  {{- $port := dig "cluster" "port" 7946 .Values.config }}
  seeds:
    {{- range include "flockmq.sets" . | fromJsonArray }}
    {{- if .replicas }}
    - "{{ .service }}:{{ $port }}"
    {{- end }}
    {{- end }}
  # Nodes of any role count towards this number. With a lower one, two groups of pods could each form a cluster.
  expect: {{ include "flockmq.nodeCount" . }}
rpc:
  port: 7947
  {{- if .Values.rpcTls.secretName }}
  tls: { cert: /etc/flockmq/rpc-tls/tls.crt, key: /etc/flockmq/rpc-tls/tls.key, ca: /etc/flockmq/rpc-tls/ca.crt }
  {{- end }}
mqtt:
  listeners:
    {{- $isLocal := and (eq $mode "generated") (not $plaintext) }}
    tcp: { enabled: {{ or $plaintext $isLocal }}, host: {{ ternary "127.0.0.1" $mqttHost $isLocal }}, port: 1883 }
    ws: { enabled: {{ or $plaintext $isLocal }}, host: {{ ternary "127.0.0.1" $mqttHost $isLocal }}, port: 8083 }
    {{- if $pem }}
    {{- $ports := dict "tls" 8883 }}
    {{- if $tlsSecret }}{{ $_ := set $ports "wss" 8084 }}{{ end }}
    {{- range $type, $port := $ports }}
    {{ $type }}:
      type: {{ $type }}
      host: {{ $mqttHost }}
      port: {{ $port }}
      tls: {{ toJson $pem }}
    {{- end }}
    {{- end }}
    {{- if dig "enabled" false (.Values.httpDevices | default dict) }}
    {{- if $plaintext }}
    http: { type: http, host: {{ $mqttHost }}, port: 8080 }
    {{- end }}
    {{- if $pem }}
    https:
      type: https
      host: {{ $mqttHost }}
      port: 8443
      tls: {{ toJson $pem }}
    {{- end }}
    {{- end }}
api:
  host: 0.0.0.0
  port: 8091
{{- if $init }}
  tokenFile: /etc/flockmq/init/api-token
  tls: {{ toJson $initPem }}
{{- else if eq (dig "plugins" "auth" "file" .Values.config) "file" }}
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
{{- mergeOverwrite (include "flockmq.initConfig" . | fromYaml) (include "flockmq.baseConfig" . | fromYaml) (deepCopy .Values.config) | toYaml -}}
{{- end -}}

{{/*
Each configuration has its own key, so a change restarts the pods, and a pod keeps its configuration until it is replaced.
cluster.expect matters only until the cluster has formed, so a change of replicaCount restarts no pod.
*/}}
{{- define "flockmq.configKey" -}}
{{- $config := include "flockmq.config" . | fromYaml -}}
{{- $_ := unset $config.cluster "expect" -}}
flockmq-{{ toYaml $config | sha256sum | trunc 10 }}.yml
{{- end -}}

{{/* Changes with everything that decides whether a node accepts its configuration. */}}
{{- define "flockmq.settingsChecksum" -}}
{{- list (include "flockmq.configKey" .) (include "flockmq.image" .) .Values.extraEnv | toJson | sha256sum -}}
{{- end -}}

{{/* https if the configuration or the environment gives the HTTP API a certificate, and otherwise http. */}}
{{- define "flockmq.apiScheme" -}}
{{- $cert := ((include "flockmq.config" . | fromYaml).api.tls | default dict).cert -}}
{{- range .Values.extraEnv -}}
{{- if eq .name "FLOCKMQ_API_TLS_CERT" }}{{ $cert = or .value .valueFrom $cert }}{{ end -}}
{{- end -}}
{{- empty $cert | ternary "http" "https" -}}
{{- end -}}

{{/* The ports of the MQTT listeners that other pods can reach, by port name. */}}
{{- define "flockmq.clientPorts" -}}
{{- $ports := dict -}}
{{- range $name, $listener := (include "flockmq.config" . | fromYaml).mqtt.listeners -}}
{{- if and (dig "enabled" true $listener) (ne (dig "type" "tcp" $listener) "unix") (not (has $listener.host (list "127.0.0.1" "::1" "localhost"))) -}}
{{- if not (and $listener.host $listener.port) -}}
{{- fail (printf "config.mqtt.listeners.%s needs a port and a host, such as 0.0.0.0" $name) -}}
{{- end -}}
{{- $type := dig "type" "tcp" $listener -}}
{{- $protocol := hasPrefix "http" $type | ternary $type "mqtt" -}}
{{- $portName := get (dict "tcp" "mqtt" "ws" "ws" "tls" "mqtts" "wss" "wss") $name | default (printf "%s-%v" $protocol $listener.port) -}}
{{- $_ := set $ports $portName $listener.port -}}
{{- end -}}
{{- end -}}
{{- if not $ports }}{{ fail "config.mqtt.listeners has no enabled listener with a port" }}{{ end -}}
{{- toYaml $ports -}}
{{- end -}}

{{/* The listeners on which the service hides the clients' addresses, and no header restores them. Empty if there are none. */}}
{{- define "flockmq.hidesAddresses" -}}
{{- $names := list -}}
{{- if and (ne .Values.service.type "ClusterIP") (eq .Values.service.externalTrafficPolicy "Cluster") -}}
{{- range $name, $listener := (include "flockmq.config" . | fromYaml).mqtt.listeners -}}
{{- $type := dig "type" (eq $name "ws" | ternary "ws" "tcp") $listener -}}
{{- $hasHeader := or (eq (toString $listener.proxyProtocol) "required") (and $listener.trustedProxies (regexMatch "^(ws|http)" $type)) -}}
{{- $isLocal := or (eq $type "unix") (has $listener.host (list "127.0.0.1" "::1" "localhost")) -}}
{{- if and (dig "enabled" true $listener) (not $isLocal) (not $hasHeader) }}{{ $names = append $names $name }}{{ end -}}
{{- end -}}
{{- end -}}
{{- join ", " $names -}}
{{- end -}}
