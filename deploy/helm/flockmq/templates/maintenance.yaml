{{- if include "flockmq.inMaintenance" . }}
{{- $name := printf "%s-maintenance" (include "flockmq.toolPrefix" .) }}
{{- $own := dict "app.kubernetes.io/name" "flockmq-maintenance" "app.kubernetes.io/instance" .Release.Name }}
{{- $labels := merge (dict) $own (include "flockmq.labels" . | fromJson) | toJson }}
{{- $pod := .Values.maintenance.pod }}
# An idle pod for `kubectl exec`: see docs/repair/disaster-recovery.md.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  labels: {{ $labels }}
spec:
  replicas: 1
  # Only one machine at a time can mount its volumes.
  strategy: { type: Recreate }
  selector:
    matchLabels: {{ toJson $own }}
  template:
    metadata:
      labels: {{ include "flockmq.podLabels" (list $own .Values.podLabels) }}
    spec:
      # As process 1, `sleep` ignores SIGTERM.
      terminationGracePeriodSeconds: 1
      {{- include "flockmq.toolPod" (dict "root" . "pod" $pod "container" (dict "command" (list "sleep" "infinity"))) | nindent 6 }}
{{- if and $pod .Values.networkPolicy.enabled }}
---
# `flockmq recover` connects to the other nodes' gossip port, to refuse a range that still has a quorum.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  labels: {{ $labels }}
spec:
  podSelector:
    {{- include "flockmq.allPods" . | nindent 4 }}
  policyTypes: [ Ingress ]
  ingress:
    - from:
        - podSelector:
            matchLabels: {{ toJson $own }}
      ports:
        - { port: {{ (include "flockmq.config" . | fromYaml).cluster.port }}, protocol: TCP }
{{- end }}
{{- end }}
