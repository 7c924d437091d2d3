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

{{/* The variables of a node. The argument is a list of the root, the set, extraEnv, and the Secret with the node's secrets or "". */}}
{{- define "flockmq.nodeEnv" -}}
{{- $root := first . }}{{ $set := index . 1 }}{{ $secret := last . }}
{{- $zone := include "flockmq.zone" $root | fromJson -}}
- name: FLOCKMQ_NODE_NAME
  valueFrom: { fieldRef: { fieldPath: metadata.name } }
- name: FLOCKMQ_CLUSTER_ADVERTISE
  valueFrom: { fieldRef: { fieldPath: status.podIP } }
- name: FLOCKMQ_NODE_DATA
  value: /var/lib/flockmq/node
{{- if include "flockmq.initSecret" $root }}
- { name: FLOCKMQ_CONFIG, value: /etc/flockmq/flockmq.yml }
{{- else if $secret }}
- name: FLOCKMQ_CLUSTER_SECRET
  valueFrom: { secretKeyRef: { name: {{ quote $secret }}, key: cluster-secret } }
- name: FLOCKMQ_API_TOKEN
  valueFrom: { secretKeyRef: { name: {{ quote $secret }}, key: api-token } }
{{- end }}
{{- if $zone.enabled }}
# Without node.zone, the zone is this label of the pod, or else of its machine, from the API server.
- { name: K8S_ZONE_LABEL, value: {{ quote $zone.label }} }
- name: K8S_POD_ZONE
  valueFrom: { fieldRef: { fieldPath: "metadata.labels['{{ $zone.label }}']" } }
- name: K8S_NODE_NAME
  valueFrom: { fieldRef: { fieldPath: spec.nodeName } }
- { name: K8S_CREDENTIALS, value: /etc/flockmq/kubernetes }
{{- end }}
{{- if include "flockmq.hidesAddresses" $root }}
# Makes the node warn of limits on source networks.
- { name: K8S_EXTERNAL_TRAFFIC_POLICY, value: Cluster }
{{- end }}
{{- with $set.roles }}
- { name: FLOCKMQ_NODE_ROLES, value: {{ join "," . | quote }} }
{{- if not (has "mqtt" .) }}
- { name: FLOCKMQ_NODE_WORKERS, value: "1" }
{{- end }}
{{- end }}
{{- range index . 2 }}
- {{ toJson . }}
{{- end }}
{{- end -}}
