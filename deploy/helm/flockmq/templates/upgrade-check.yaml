{{- /*
A pod stops with the preStop hook that it was created with. Pods without the quorum wait, such as those of the first
chart, must not be replaced while another pod is down. With no pod ready, there is no quorum to lose.
*/}}
{{- $live := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "flockmq.name" .) }}
{{- if and $live (include "flockmq.quorumWaitSeconds" . | int) (not (contains "safe-to-stop" (toJson $live.spec.template.spec))) }}
{{- $ready := dig "status" "readyReplicas" 0 $live | int }}
{{- $replicas := int $live.spec.replicas }}
{{- if and (ge $replicas 3) (gt $ready 0) (lt $ready $replicas) }}
{{- $advice := "Repair the other pods first, or accept the outage with --set quorumWaitSeconds=0" }}
{{- fail (printf "Only %d of %d pods are ready, so replacing one can cost the quorum. %s" $ready $replicas $advice) }}
{{- end }}
{{- end }}
{{- /* Under another name, the StatefulSet would start an empty cluster on new volumes. */}}
{{- if and .Release.IsUpgrade (not $live) }}
{{- range (lookup "v1" "Pod" .Release.Namespace "").items }}
{{- $labels := .metadata.labels | default dict }}
{{- $installed := regexReplaceAll "-[0-9]+$" .metadata.name "" }}
{{- $isNode := and (eq (get $labels "app.kubernetes.io/instance") $.Release.Name) (has (get $labels "app.kubernetes.io/name") (list "flockmq" "flockmq-inbox")) }}
{{- $names := list }}
{{- range include "flockmq.sets" $ | fromJsonArray }}{{ $names = append $names .name }}{{ end }}
{{- if and $isNode (not (has $installed $names)) }}
{{- fail (printf "This release has the StatefulSet %s, so fullnameOverride cannot change: the new pods would have empty volumes" $installed) }}
{{- end }}
{{- end }}
{{- end }}
