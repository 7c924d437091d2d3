{{- /*
Checks a changed configuration with the new image before an upgrade changes anything, because a pod that is deleted during
a failed rollout comes back with the new revision. The check mounts none of the user's volumes, which the same upgrade may
create or another machine may hold, so it accepts files that it cannot read. For the same reason, there is no check while
a variable of extraEnv refers to something that does not exist yet.
*/}}
{{- $name := include "flockmq.name" . }}
{{- $live := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- $hasVariables := true }}
{{- range .Values.extraEnv }}
{{- range $kind, $source := dict "Secret" (.valueFrom).secretKeyRef "ConfigMap" (.valueFrom).configMapKeyRef }}
{{- if and $source (not ($source).optional) }}
{{- if not (hasKey ((lookup "v1" $kind $.Release.Namespace $source.name).data | default dict) $source.key) }}{{ $hasVariables = false }}{{ end }}
{{- end }}
{{- end }}
{{- end }}
{{- if and $live $hasVariables (ne (dig "metadata" "annotations" "flockmq/settings-checksum" "" $live) (include "flockmq.settingsChecksum" .)) }}
{{- $check := printf "%s-check" (include "flockmq.toolPrefix" .) }}
{{- $init := include "flockmq.initSecret" . }}
{{- $own := dict "app.kubernetes.io/name" "flockmq-check" "app.kubernetes.io/instance" .Release.Name }}
{{- $labels := merge (dict) $own (include "flockmq.labels" . | fromJson) | toJson }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $check }}
  labels: {{ $labels }}
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
data:
  flockmq.yml: {{ include "flockmq.config" . | b64enc | quote }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $check }}
  labels: {{ $labels }}
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-weight: "1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  template:
    metadata:
      # A job with the sidecar of a service mesh would never end.
      labels: {{ include "flockmq.podLabels" (list (merge (dict "sidecar.istio.io/inject" "false") $own) .Values.podLabels) }}
      annotations: { linkerd.io/inject: disabled }
    spec:
      restartPolicy: Never
      enableServiceLinks: false
      automountServiceAccountToken: false
      {{- with $live.spec.template.spec.serviceAccountName }}
      # It may hold the secrets that pull the image.
      serviceAccountName: {{ quote . }}
      {{- end }}
      {{- range $key, $value := pick .Values.AsMap "imagePullSecrets" "nodeSelector" "tolerations" "priorityClassName" }}
      {{- if $value }}
      {{ $key }}: {{ toJson $value }}
      {{- end }}
      {{- end }}
      securityContext: {{ include "flockmq.podSecurityContext" . }}
      containers:
        - name: flockmq
          image: {{ include "flockmq.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command:
            - sh
            - -c
            - >-
              problems=$(flockmq config check --no-files -c /etc/flockmq/flockmq.yml 2>&1) ||
              ! printf '%s\n' "$problems" | grep '^flockmq: ' | grep -v 'cannot read the file'
          env:
            {{- if not $init }}
            - { name: FLOCKMQ_CLUSTER_SECRET, value: only-for-the-check-of-the-configuration }
            - { name: FLOCKMQ_API_TOKEN, value: only-for-the-check-of-the-configuration-too }
            {{- end }}
            {{- include "flockmq.nodeEnv" (list . (include "flockmq.sets" . | fromJsonArray | first) .Values.extraEnv "") | nindent 12 }}
          resources: {{ (include "flockmq.backup" . | fromJson).resources | toJson }}
          securityContext: {{ include "flockmq.securityContext" . }}
          volumeMounts:
            - { name: config, mountPath: /etc/flockmq/flockmq.yml, subPath: flockmq.yml, readOnly: true }
            {{- if $init }}
            - { name: flockmq-init, mountPath: /etc/flockmq/init, readOnly: true }
            {{- end }}
      volumes:
        - name: config
          secret: { secretName: {{ $check }} }
        {{- with $init }}
        - name: flockmq-init
          secret: { secretName: {{ quote . }}, optional: true }
        {{- end }}
{{- end }}
