{{/* The values under `backup`. Their defaults are repeated here, because `helm upgrade --reuse-values` does not read values.yaml. */}}
{{- define "flockmq.backup" -}}
{{- $values := dict "enabled" false "schedule" "17 */6 * * *" "keep" 8 "deadlineSeconds" 18000 "size" "100Gi" -}}
{{- $_ := set $values "resources" (dict "requests" (dict "cpu" "100m" "memory" "512Mi") "limits" (dict "memory" "2Gi")) -}}
{{- range $key, $value := .Values.backup }}{{ $_ = set $values $key $value }}{{ end -}}
{{- toJson $values -}}
{{- end -}}

{{/* Not empty while the maintenance pod exists. */}}
{{- define "flockmq.inMaintenance" -}}
{{- if or (.Values.maintenance).enabled (.Values.maintenance).pod }}true{{ end -}}
{{- end -}}

{{/* The start of the names of the backup and maintenance resources. A CronJob's name has at most 52 characters. */}}
{{- define "flockmq.toolPrefix" -}}
{{- include "flockmq.name" . | trunc 45 | trimSuffix "-" -}}
{{- end -}}

{{/*
The spec of a pod that runs commands against the cluster's API, and has the backup volume. The argument is a dict:
  root: the root context
  container: further fields of the container
  pod: optional; the pod of a node, whose volume it also gets
*/}}
{{- define "flockmq.toolPod" -}}
{{- $root := .root -}}
{{- $backup := include "flockmq.backup" $root | fromJson -}}
{{- $scheme := include "flockmq.apiScheme" $root -}}
{{- $apiSecret := "" -}}
{{- $apiKey := "tls.crt" -}}
{{- $init := include "flockmq.initSecret" $root -}}
{{- $apiCert := ((include "flockmq.config" $root | fromYaml).api.tls).cert | default "" -}}
{{- if and $init (eq (dir $apiCert) "/etc/flockmq/init") (not $backup.apiSecretName) -}}
{{- $apiSecret = $init -}}
{{- $apiKey = base $apiCert -}}
{{- else if eq $scheme "https" -}}
{{- $apiSecret = $backup.apiSecretName | default $root.Values.tls.secretName | required "The API has TLS, so set backup.apiSecretName to the Secret with its tls.crt" -}}
{{- end -}}
{{- $placement := pick $root.Values.AsMap "imagePullSecrets" "nodeSelector" "tolerations" "priorityClassName" -}}
{{- /* A node's volume may be bound to the machines of its StatefulSet. */ -}}
{{- range $suffix, $key := dict "clients" "clientNodes" "dist" "distNodes" "inbox" "inboxNodes" "retain" "retainNodes" -}}
{{- if regexMatch (printf "-%s-[0-9]+$" $suffix) ($.pod | default "") -}}
{{- range $field, $value := pick (get $root.Values $key | default dict) "nodeSelector" "tolerations" }}{{ $_ := set $placement $field $value }}{{ end -}}
{{- end -}}
{{- end -}}
enableServiceLinks: false
automountServiceAccountToken: false
{{- range $key, $value := $placement }}
{{- if $value }}
{{ $key }}: {{ toJson $value }}
{{- end }}
{{- end }}
securityContext: {{ include "flockmq.podSecurityContext" $root }}
containers:
  - name: flockmq
    image: {{ include "flockmq.image" $root }}
    imagePullPolicy: {{ $root.Values.image.pullPolicy }}
    {{- range $key, $value := .container }}
    {{ $key }}: {{ toJson $value }}
    {{- end }}
    env:
      - name: FLOCKMQ_API_URL
        value: {{ $scheme }}://{{ include "flockmq.name" $root }}-api:{{ (include "flockmq.config" $root | fromYaml).api.port }}
      {{- if $init }}
      - { name: FLOCKMQ_API_TOKEN_FILE, value: /etc/flockmq/init/api-token }
      {{- else }}
      - name: FLOCKMQ_API_TOKEN
        valueFrom: { secretKeyRef: { name: {{ include "flockmq.secretName" $root | quote }}, key: api-token } }
      {{- end }}
    resources: {{ toJson $backup.resources }}
    securityContext: {{ include "flockmq.securityContext" $root }}
    volumeMounts:
      - { name: backups, mountPath: /var/backups/flockmq }
      - { name: tmp, mountPath: /tmp }
      {{- if .pod }}
      - { name: data, mountPath: /var/lib/flockmq }
      {{- end }}
      {{- if $apiSecret }}
      - { name: api, mountPath: /etc/flockmq/api, readOnly: true }
      {{- end }}
      {{- if $init }}
      - { name: token, mountPath: /etc/flockmq/init, readOnly: true }
      {{- end }}
volumes:
  - name: backups
    persistentVolumeClaim: { claimName: {{ $backup.existingClaim | default (printf "%s-backups" (include "flockmq.toolPrefix" $root)) | quote }} }
  - name: tmp
    emptyDir: {}
  {{- with .pod }}
  - name: data
    persistentVolumeClaim: { claimName: data-{{ . }} }
  {{- end }}
  {{- with $apiSecret }}
  - name: api
    secret: { secretName: {{ quote . }}, items: [ { key: {{ $apiKey }}, path: tls.crt } ] }
  {{- end }}
  {{- with $init }}
  - name: token
    secret: { secretName: {{ quote . }}, items: [ { key: api-token, path: api-token } ] }
  {{- end }}
{{- end -}}
