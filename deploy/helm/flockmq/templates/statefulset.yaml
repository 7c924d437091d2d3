{{- $name := include "flockmq.name" . }}
{{- $secret := include "flockmq.secretName" . }}
{{- $config := include "flockmq.config" . | fromYaml }}
{{- $init := include "flockmq.initSecret" . }}
{{- $usersFile := and (not $init) (eq $config.plugins.auth "file") }}
{{- $probeScheme := eq (include "flockmq.apiScheme" .) "https" | ternary ", scheme: HTTPS" "" }}
{{- $tlsSecrets := dict "tls" (include "flockmq.tlsSecret" .) "rpc-tls" .Values.rpcTls.secretName }}
{{- /* A mount of the user's at /tmp replaces the chart's, because Kubernetes refuses two at one path. */}}
{{- $needsTmp := true }}
{{- range .Values.extraVolumeMounts }}{{ if eq (clean .mountPath) "/tmp" }}{{ $needsTmp = false }}{{ end }}{{ end }}
{{- $stopSeconds := int $config.node.stopSecondsMax }}
{{- if not $stopSeconds }}{{ fail "config.node.stopSecondsMax must be a number of seconds, without a unit" }}{{ end }}
{{- $noticeSeconds := (($config.mqtt).rebalance | default dict) | dig "noticeSeconds" 5 | toString }}
{{- if not (regexMatch "^[0-9]+$" $noticeSeconds) }}{{ fail "mqtt.rebalance.noticeSeconds must be a whole number of seconds, without a unit" }}{{ end }}
{{- $configItems := list (dict "key" (include "flockmq.configKey" .) "path" "flockmq.yml") | toJson }}
{{- $zone := include "flockmq.zone" . | fromJson }}
{{- range $set := include "flockmq.sets" . | fromJsonArray }}
{{- $own := get $.Values $set.valuesKey | default dict }}
{{- $values := deepCopy $.Values.AsMap }}
{{- range $key, $value := $own }}{{ $_ := set $values $key $value }}{{ end }}
{{- $_ := set $values "persistence" (merge (dict) ($own.persistence | default dict) $.Values.persistence) }}
{{- $waitSeconds := 0 }}
{{- $rivals := print "matchLabels: " $set.selector }}
{{- if $set.readyService }}
{{- $waitSeconds = include "flockmq.quorumWaitSeconds" $ | int }}
{{- $rivals = include "flockmq.votingPods" $ }}
{{- end }}
{{- $drainSeconds := add $noticeSeconds $values.drainSeconds }}
{{- $shutdownSeconds := add 5 $drainSeconds $stopSeconds 5 }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $set.name }}
  labels: {{ include "flockmq.labels" $ }}
  annotations:
    flockmq/zone-rbac: {{ and $zone.enabled $zone.rbac | quote }}
    flockmq/replica-count: {{ int $set.replicas | quote }}
    flockmq/settings-checksum: {{ include "flockmq.settingsChecksum" $ | quote }}
    flockmq/users-checksum: {{ sha256sum $.Values.auth.users | quote }}
    {{- if ne (include "flockmq.tlsMode" $) "inherited" }}
    flockmq/tls-mode: {{ include "flockmq.tlsMode" $ }}
    {{- end }}
    {{- with $init }}
    flockmq/init-secret: {{ quote . }}
    {{- end }}
spec:
  serviceName: {{ $set.service }}
  replicas: {{ include "flockmq.replicas" (list $ $set) }}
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
      labels: {{ include "flockmq.podLabels" (list (fromYaml $set.selector) $values.podLabels) }}
      {{- with $values.podAnnotations }}
      annotations: {{ toJson . }}
      {{- end }}
    spec:
      # Service link variables would start with FLOCKMQ_, and the node would reject them as unknown settings.
      enableServiceLinks: false
      automountServiceAccountToken: false
      {{- if $zone.enabled }}
      serviceAccountName: {{ $zone.serviceAccount | default $name | quote }}
      {{- end }}
      # Must exceed the preStop hook plus node.stopSecondsMax.
      terminationGracePeriodSeconds: {{ add $waitSeconds $shutdownSeconds }}
      {{- range $key, $value := pick $values "imagePullSecrets" "nodeSelector" "tolerations" "priorityClassName" }}
      {{- if $value }}
      {{ $key }}: {{ toJson $value }}
      {{- end }}
      {{- end }}
      securityContext: {{ include "flockmq.podSecurityContext" $ }}
      affinity:
        podAntiAffinity:
          {{- if eq $values.antiAffinity "required" }}
          # One pod per machine. Otherwise a single machine failure could take two replicas, and with them the quorum.
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                {{- $rivals | nindent 16 }}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  {{- $rivals | nindent 18 }}
          {{- end }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: {{ quote $zone.label }}
          whenUnsatisfiable: {{ eq $zone.spread "required" | ternary "DoNotSchedule" "ScheduleAnyway" }}
          labelSelector:
            matchLabels: {{ $set.selector }}
      containers:
        - name: flockmq
          image: {{ include "flockmq.image" $ }}
          imagePullPolicy: {{ $values.image.pullPolicy }}
          args: [ start, -c, /etc/flockmq/flockmq.yml ]
          env:
            {{- include "flockmq.nodeEnv" (list $ $set $values.extraEnv $secret) | nindent 12 }}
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
              # Keeps the node running while a quorum needs it. Then moves leaders and clients to other nodes at a limited rate.
              # SIGTERM closes the remaining connections. A failed step does not block it.
              # The service's name is absolute, in the pod's first search domain. A short name without an address would also
              # be tried outside the cluster, and a DNS failure there would not end the wait.
              exec:
                command:
                  - sh
                  - -c
                  - >-
                    {{- with $waitSeconds }}
                    domain=$(sed -n 's/^search *\([^ ]*[^ .]\).*/\1/p' /etc/resolv.conf);
                    timeout {{ . }} flockmq safe-to-stop --wait --while-resolves "{{ $set.readyService }}.$domain." -c /etc/flockmq/flockmq.yml;
                    {{- end }}
                    sleep 5; timeout {{ $drainSeconds }} flockmq drain -c /etc/flockmq/flockmq.yml; true
          resources: {{ $values.resources | default dict | toJson }}
          securityContext: {{ include "flockmq.securityContext" $ }}
          volumeMounts:
            - { name: data, mountPath: /var/lib/flockmq }
            {{- if $needsTmp }}
            # Commands such as `restore -` and `check` write temporary files, and the root file system is read-only.
            - { name: flockmq-tmp, mountPath: /tmp }
            {{- end }}
            # A subPath mount is never updated. That suits flockmq.yml, which is read at start-up, but not users or certificates.
            - { name: config, mountPath: /etc/flockmq/flockmq.yml, subPath: flockmq.yml, readOnly: true }
            {{- if $init }}
            - { name: flockmq-init, mountPath: /etc/flockmq/init, readOnly: true }
            {{- end }}
            {{- if $usersFile }}
            - { name: secret, mountPath: /etc/flockmq/secret, readOnly: true }
            {{- end }}
            {{- if $zone.enabled }}
            - { name: flockmq-kubernetes, mountPath: /etc/flockmq/kubernetes, readOnly: true }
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
        {{- if $needsTmp }}
        - { name: flockmq-tmp, emptyDir: {} }
        {{- end }}
        {{- if $init }}
        # The mode is 0440 in decimal.
        - name: config
          secret: { secretName: {{ $name }}-config, defaultMode: 288, items: {{ $configItems }} }
        - name: flockmq-init
          secret: { secretName: {{ quote $init }}, defaultMode: 288 }
        {{- else }}
        - name: config
          configMap: { name: {{ $name }}, items: {{ $configItems }} }
        {{- end }}
        {{- if $usersFile }}
        - name: secret
          secret:
            secretName: {{ include "flockmq.usersSecretName" $ | quote }}
            items: [ { key: users.yml, path: users.yml } ]
        {{- end }}
        {{- if $zone.enabled }}
        - name: flockmq-kubernetes
          projected:
            sources:
              - serviceAccountToken: { path: token }
              - configMap: { name: kube-root-ca.crt, optional: true, items: [ { key: ca.crt, path: ca.crt } ] }
        {{- end }}
        {{- range $volume, $secretName := $tlsSecrets }}
        {{- if $secretName }}
        - name: {{ $volume }}
          {{- if and (eq $volume "tls") (eq (include "flockmq.tlsMode" $) "generated") }}
          # Only the chart needs the CA's key.
          secret: { secretName: {{ quote $secretName }}, items: [ { key: tls.crt, path: tls.crt }, { key: tls.key, path: tls.key } ] }
          {{- else }}
          secret: { secretName: {{ quote $secretName }} }
          {{- end }}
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
