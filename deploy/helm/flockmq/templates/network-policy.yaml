{{- if .Values.networkPolicy.enabled }}
{{- $config := include "flockmq.config" . | fromYaml }}
# Only the pods of this release may reach the gossip and RPC ports.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "flockmq.name" . }}
  labels: {{ include "flockmq.labels" . }}
spec:
  podSelector:
    matchLabels: {{ include "flockmq.selector" . }}
  policyTypes: [ Ingress ]
  ingress:
    - from:
        - podSelector:
            matchLabels: {{ include "flockmq.selector" . }}
      ports:
        - { port: {{ $config.cluster.port }}, protocol: UDP }
        - { port: {{ $config.cluster.port }}, protocol: TCP }
        - { port: {{ $config.rpc.port }}, protocol: TCP }
    - ports:
        {{- range include "flockmq.clientPorts" . | fromYaml }}
        - { port: {{ . }}, protocol: TCP }
        {{- end }}
        - { port: {{ $config.api.port }}, protocol: TCP }
{{- end }}
