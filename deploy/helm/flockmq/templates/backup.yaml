{{- $backup := include "flockmq.backup" . | fromJson }}
{{- $prefix := include "flockmq.toolPrefix" . }}
{{- $own := dict "app.kubernetes.io/name" "flockmq-backup" "app.kubernetes.io/instance" .Release.Name }}
{{- $labels := merge (dict) $own (include "flockmq.labels" . | fromJson) | toJson }}
{{- if and (or $backup.enabled (include "flockmq.inMaintenance" .)) (not $backup.existingClaim) }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $prefix }}-backups
  labels: {{ $labels }}
  annotations:
    # The backups outlive the release. Installing it again under the same name adopts them.
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
spec:
  accessModes: [ ReadWriteOnce ]
  {{- with $backup.storageClass }}
  storageClassName: {{ quote . }}
  {{- end }}
  resources:
    requests: { storage: {{ $backup.size }} }
{{- end }}
{{- if $backup.enabled }}
{{- $args := list "backup" "/var/backups/flockmq" "--keep" (int $backup.keep | toString) }}
{{- if eq (include "flockmq.apiScheme" .) "https" }}{{ $args = concat $args (list "--ca" "/etc/flockmq/api/tls.crt") }}{{ end }}
{{- $args = concat $args ($backup.extraArgs | default list) }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $prefix }}-backup
  labels: {{ $labels }}
spec:
  schedule: {{ quote $backup.schedule }}
  # The maintenance pod holds the backup volume.
  suspend: {{ not (empty (include "flockmq.inMaintenance" .)) }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 5
      # A job that hangs would block all later ones.
      activeDeadlineSeconds: {{ int $backup.deadlineSeconds }}
      template:
        metadata:
          labels: {{ include "flockmq.podLabels" (list $own .Values.podLabels) }}
        spec:
          restartPolicy: Never
          {{- include "flockmq.toolPod" (dict "root" . "container" (dict "args" $args)) | nindent 10 }}
{{- end }}
