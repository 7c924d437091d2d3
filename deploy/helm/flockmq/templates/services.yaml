{{- $name := include "flockmq.name" . }}
{{- $config := include "flockmq.config" . | fromYaml }}
{{- range $set := include "flockmq.sets" . | fromJsonArray }}
---
# Nodes discover each other through this service. It includes unready pods, because a node must join before it is ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ $set.service }}
  labels: {{ include "flockmq.labels" $ }}
spec:
  clusterIP: None
  # With dual stack, the first address of a pod need not be of the services' default family.
  ipFamilyPolicy: PreferDualStack
  publishNotReadyAddresses: true
  selector: {{ $set.selector }}
  ports:
    - { name: gossip-udp, port: {{ $config.cluster.port }}, targetPort: gossip-udp, protocol: UDP }
    - { name: gossip-tcp, port: {{ $config.cluster.port }}, targetPort: gossip-tcp, protocol: TCP }
    - { name: rpc, port: {{ $config.rpc.port }}, targetPort: rpc, protocol: TCP }
{{- with $set.readyService }}
---
# Resolves to the pods that are ready and not terminating. Without any, a terminating pod stops waiting for the others.
apiVersion: v1
kind: Service
metadata:
  name: {{ . }}
  labels: {{ include "flockmq.labels" $ }}
spec:
  clusterIP: None
  selector: {{ $set.selector }}
  ports:
    - { name: rpc, port: {{ $config.rpc.port }}, targetPort: rpc, protocol: TCP }
{{- end }}
{{- end }}
---
# Clients connect to ready nodes through this service.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{ include "flockmq.labels" . }}
  {{- with .Values.service.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  {{- with .Values.service.ipFamilyPolicy }}
  ipFamilyPolicy: {{ . }}
  {{- end }}
  {{- if ne .Values.service.type "ClusterIP" }}
  externalTrafficPolicy: {{ .Values.service.externalTrafficPolicy }}
  {{- end }}
  {{- if eq .Values.service.type "LoadBalancer" }}
  {{- range $key, $value := pick .Values.service "loadBalancerClass" "loadBalancerSourceRanges" }}
  {{- if $value }}
  {{ $key }}: {{ toJson $value }}
  {{- end }}
  {{- end }}
  {{- end }}
  selector: {{ include "flockmq.clientSelector" . }}
  ports:
    {{- range $portName, $port := include "flockmq.clientPorts" . | fromYaml }}
    - { name: {{ $portName }}, port: {{ $port }}, targetPort: {{ $portName }}, protocol: TCP }
    {{- end }}
---
# The HTTP API, for operators and monitoring. Any node answers for the whole cluster.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-api
  labels: {{ include "flockmq.labels" . }}
spec:
  selector: {{ include "flockmq.clientSelector" . }}
  ports:
    - { name: api, port: {{ $config.api.port }}, targetPort: api, protocol: TCP }
