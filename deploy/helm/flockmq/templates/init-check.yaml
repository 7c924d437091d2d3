{{- /* Refuses an upgrade that would drop TLS and the stored users by omission, or give the new pods another cluster secret. */}}
{{- $init := include "flockmq.initSecret" . }}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace (include "flockmq.name" .) }}
{{- $installed := dig "metadata" "annotations" "flockmq/init-secret" "" . }}
{{- if and $installed (not $init) }}
{{- fail (printf "This release was installed with init.secretName=%s. Upgrade with --reuse-values, or pass init.secretName and init.config again" $installed) }}
{{- end }}
{{- if and $init (ne $init $installed) }}
{{- range (first .spec.template.spec.containers).env }}
{{- if eq .name "FLOCKMQ_CLUSTER_SECRET" }}{{ $installed = ((.valueFrom).secretKeyRef).name }}{{ end }}
{{- end }}
{{- $secrets := list }}
{{- range compact (list $installed $init) }}
{{- $secrets = lookup "v1" "Secret" $.Release.Namespace . | dig "data" "cluster-secret" "" | b64dec | trim | append $secrets }}
{{- end }}
{{- if gt (compact $secrets | uniq | len) 1 }}
{{- fail (printf "The Secrets %s and %s differ in cluster-secret, so the new pods could not join the others. See \"Installations without init\" in docs/operations/kubernetes.md" $installed $init) }}
{{- end }}
{{- end }}
{{- end }}
