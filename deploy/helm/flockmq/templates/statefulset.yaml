{{- $name := include "flockmq.name" . }}
{{- $secret := include "flockmq.secretName" . }}
{{- $config := include "flockmq.config" . | fromYaml }}
{{- $usersFile := eq $config.plugins.auth "file" }}
{{- $probeScheme := eq (include "flockmq.apiScheme" .) "https" | ternary ", scheme: HTTPS" "" }}
{{- $tlsSecrets := dict "tls" .Values.tls.secretName "rpc-tls" .Values.rpcTls.secretName }}
{{- $stopSeconds := int $config.node.stopSecondsMax }}
{{- if not $stopSeconds }}{{ fail "config.node.stopSecondsMax must be a number of seconds, without a unit" }}{{ end }}
{{- /* cluster.expect matters only until the cluster has formed, so a change of replicaCount restarts no pod. */}}
{{- $_ := unset $config.cluster "expect" }}
{{- $main := dict "name" $name "service" (print $name "-nodes") "selector" (include "flockmq.selector" .) "env" dict }}
{{- $_ = merge $main (dict "values" .Values.AsMap "waitSeconds" (include "flockmq.quorumWaitSeconds" . | int)) }}
{{- $sets := list $main }}
{{- if include "flockmq.clientCount" . }}
{{- if $config.node.roles }}{{ fail "config.node.roles cannot be combined with clientNodes, which sets the roles" }}{{ end }}
{{- /* The storage nodes keep the api role, because the preStop hook uses it. */}}
{{- $_ = set $main "env" (dict "FLOCKMQ_NODE_ROLES" "dist,inbox,retain,api" "FLOCKMQ_NODE_WORKERS" "1") }}
{{- $values := deepCopy .Values.AsMap }}
{{- range $key, $value := .Values.clientNodes }}{{ $_ = set $values $key $value }}{{ end }}
{{- $_ = set $values "persistence" (merge (dict) (.Values.clientNodes.persistence | default dict) .Values.persistence) }}
{{- $clients := dict "name" (include "flockmq.clientsName" .) "service" (include "flockmq.clientsName" .) "values" $values "waitSeconds" 0 }}
{{- $_ = merge $clients (dict "selector" (include "flockmq.clientSelector" .) "env" (dict "FLOCKMQ_NODE_ROLES" "mqtt,api")) }}
{{- $sets = append $sets $clients }}
{{- end }}
{{- range $set := $sets }}
{{- $values := $set.values }}
{{- $shutdownSeconds := add 5 $values.drainSeconds $stopSeconds 5 }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $set.name }}
  labels: {{ include "flockmq.labels" $ }}
spec:
  serviceName: {{ $set.service }}
  replicas: {{ $values.replicaCount }}
  # Start all pods together, because none can become ready before it sees the others. With this policy, a rolling
  # update deletes a pod even while a lower one is down, so the preStop hook protects the quorum.
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
    # Without this, a broken pod that is deleted during an update can come back with the old revision.
    rollingUpdate: { partition: 0 }
  # Gives a restarted node time to catch up before the next one is stopped.
  minReadySeconds: 15
  selector:
    matchLabels: {{ $set.selector }}
  template:
    metadata:
      labels: {{ $set.selector }}
      annotations:
        # A node reads its configuration at start-up, so a change to it must restart the pods.
        checksum/config: {{ toYaml $config | sha256sum | quote }}
        {{- with $values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      # Service link variables would start with FLOCKMQ_, and the node would reject them as unknown settings.
      enableServiceLinks: false
      automountServiceAccountToken: false
      # Must exceed the preStop hook plus node.stopSecondsMax.
      terminationGracePeriodSeconds: {{ add $set.waitSeconds $shutdownSeconds }}
      {{- range $key, $value := pick $values "imagePullSecrets" "nodeSelector" "tolerations" }}
      {{- if $value }}
      {{ $key }}: {{ toJson $value }}
      {{- end }}
      {{- end }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        runAsGroup: 1000
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      affinity:
        podAntiAffinity:
          {{- if eq $values.antiAffinity "required" }}
          # One pod per machine. Otherwise a single machine failure could take two replicas, and with them the quorum.
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{ $set.selector }}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{ $set.selector }}
          {{- end }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{ $set.selector }}
      containers:
        - name: flockmq
          image: {{ printf "%s:%s" $values.image.repository ($values.image.tag | default $.Chart.AppVersion) | quote }}
          imagePullPolicy: {{ $values.image.pullPolicy }}
          args: [ start, -c, /etc/flockmq/flockmq.yml ]
          env:
            - name: FLOCKMQ_NODE_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: FLOCKMQ_CLUSTER_ADVERTISE
              valueFrom: { fieldRef: { fieldPath: status.podIP } }
            - name: FLOCKMQ_NODE_DATA
              value: /var/lib/flockmq/node
            - name: FLOCKMQ_CLUSTER_SECRET
              valueFrom: { secretKeyRef: { name: {{ quote $secret }}, key: cluster-secret } }
            - name: FLOCKMQ_API_TOKEN
              valueFrom: { secretKeyRef: { name: {{ quote $secret }}, key: api-token } }
            {{- range $variable, $value := $set.env }}
            - { name: {{ $variable }}, value: {{ quote $value }} }
            {{- end }}
            {{- range $values.extraEnv }}
            - {{ toJson . }}
            {{- end }}
          ports:
            {{- range $portName, $port := include "flockmq.clientPorts" $ | fromYaml }}
            - { name: {{ $portName }}, containerPort: {{ $port }}, protocol: TCP }
            {{- end }}
            - { name: api, containerPort: {{ $config.api.port }}, protocol: TCP }
            - { name: gossip-tcp, containerPort: {{ $config.cluster.port }}, protocol: TCP }
            - { name: gossip-udp, containerPort: {{ $config.cluster.port }}, protocol: UDP }
            - { name: rpc, containerPort: {{ $config.rpc.port }}, protocol: TCP }
          # Allows five minutes to start, because recovering the database after a crash can be slow.
          startupProbe:
            httpGet: { path: /healthz, port: api{{ $probeScheme }} }
            periodSeconds: 5
            failureThreshold: 60
            terminationGracePeriodSeconds: {{ $shutdownSeconds }}
          # Checks only that the process responds. Never use /readyz here: a restart cannot restore a lost quorum.
          livenessProbe:
            httpGet: { path: /healthz, port: api{{ $probeScheme }} }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
            terminationGracePeriodSeconds: {{ $shutdownSeconds }}
          readinessProbe:
            httpGet: { path: /readyz, port: api{{ $probeScheme }} }
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 2
          lifecycle:
            preStop:
              # Keeps the node running while a quorum needs it. Then waits for the services to remove the pod, and moves leaders and
              # clients to other nodes at a limited rate. SIGTERM closes the remaining connections. A failed step does not block it.
              exec:
                command:
                  - sh
                  - -c
                  - >-
                    {{- with $set.waitSeconds }}
                    timeout {{ . }} flockmq safe-to-stop --wait --while-resolves {{ $name }}-ready -c /etc/flockmq/flockmq.yml;
                    {{- end }}
                    sleep 5; timeout {{ $values.drainSeconds }} flockmq drain -c /etc/flockmq/flockmq.yml; true
          resources: {{ $values.resources | default dict | toJson }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ ALL ] }
          volumeMounts:
            - { name: data, mountPath: /var/lib/flockmq }
            # A subPath mount is never updated. That suits flockmq.yml, which is read at start-up, but not users or certificates.
            - { name: config, mountPath: /etc/flockmq/flockmq.yml, subPath: flockmq.yml, readOnly: true }
            {{- if $usersFile }}
            - { name: secret, mountPath: /etc/flockmq/secret, readOnly: true }
            {{- end }}
            {{- range $volume, $secretName := $tlsSecrets }}
            {{- if $secretName }}
            - { name: {{ $volume }}, mountPath: /etc/flockmq/{{ $volume }}, readOnly: true }
            {{- end }}
            {{- end }}
            {{- range $values.extraVolumeMounts }}
            - {{ toJson . }}
            {{- end }}
      volumes:
        - name: config
          configMap: { name: {{ $name }} }
        {{- if $usersFile }}
        - name: secret
          secret:
            secretName: {{ quote $secret }}
            items: [ { key: users.yml, path: users.yml } ]
        {{- end }}
        {{- range $volume, $secretName := $tlsSecrets }}
        {{- if $secretName }}
        - name: {{ $volume }}
          secret: { secretName: {{ quote $secretName }} }
        {{- end }}
        {{- end }}
        {{- range $values.extraVolumes }}
        - {{ toJson . }}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ ReadWriteOnce ]
        {{- with $values.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: { storage: {{ $values.persistence.size | default (include "flockmq.volumeSize" (list $ $set.name)) }} }
{{- end }}
