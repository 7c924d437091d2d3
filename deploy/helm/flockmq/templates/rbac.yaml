{{- $name := include "flockmq.name" . }}
{{- $zone := include "flockmq.zone" . | fromJson }}
{{- if and $zone.enabled (not $zone.serviceAccount) }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  labels: {{ include "flockmq.labels" . }}
automountServiceAccountToken: false
{{- end }}
{{- if and $zone.enabled $zone.rbac }}
{{- /* These two belong to no namespace, so their name includes the release's. */}}
{{- $role := printf "flockmq:%s:%s" .Release.Namespace $name | quote }}
---
# Lets a node read the labels of the machine that its pod runs on, to learn its zone.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $role }}
  labels: {{ include "flockmq.labels" . }}
rules:
  - { apiGroups: [ "" ], resources: [ nodes ], verbs: [ get ] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $role }}
  labels: {{ include "flockmq.labels" . }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $role }} }
subjects:
  - { kind: ServiceAccount, name: {{ $zone.serviceAccount | default $name | quote }}, namespace: {{ quote .Release.Namespace }} }
{{- end }}
