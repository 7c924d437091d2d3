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
    {{- include "flockmq.allPods" . | nindent 4 }}
  policyTypes: [ Ingress ]
  ingress:
    - from:
        - podSelector:
            {{- include "flockmq.allPods" . | nindent 12 }}
      ports:
        - { port: {{ $config.cluster.port }}, protocol: UDP }
        - { port: {{ $config.cluster.port }}, protocol: TCP }
        - { port: {{ $config.rpc.port }}, protocol: TCP }
        {{- with $config.node.workerPortsFrom }}
        # Two ports for each of up to 32 workers.
        - { port: {{ . }}, endPort: {{ add . 63 }}, protocol: UDP }
        - { port: {{ . }}, endPort: {{ add . 63 }}, protocol: TCP }
        {{- end }}
    - ports:
        {{- range include "flockmq.clientPorts" . | fromYaml }}
        - { port: {{ . }}, protocol: TCP }
        {{- end }}
        - { port: {{ $config.api.port }}, protocol: TCP }
{{- end }}
