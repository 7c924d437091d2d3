# Three nodes that run the files of `flockmq init`. First create the Secrets `flockmq-init` and `flockmq-config` from
# those files: see docs/operations/kubernetes.md.
apiVersion: v1
kind: ConfigMap
metadata:
  name: flockmq-environment
  labels: { app.kubernetes.io/name: flockmq }
# These variables replace the paths and addresses in flockmq.yml, which are those of the machine that ran `init`.
# In a pod with an IPv6 address, the node reads 0.0.0.0 as `::`.
data:
  FLOCKMQ_CLUSTER_HOST: 0.0.0.0
  FLOCKMQ_CLUSTER_PORT: "7946"
  FLOCKMQ_CLUSTER_SECRET_FILE: /etc/flockmq/init/cluster-secret
  # The headless service resolves to the addresses of all pods, including those that are not ready.
  FLOCKMQ_CLUSTER_SEEDS: flockmq-nodes:7946
  # The cluster first forms when three nodes see each other. Leave this at 3 when you add pods.
  FLOCKMQ_CLUSTER_EXPECT: "3"
  FLOCKMQ_RPC_PORT: "7947"
  FLOCKMQ_MQTT_LISTENERS_TCP_ENABLED: "false"
  FLOCKMQ_MQTT_LISTENERS_WS_ENABLED: "false"
  FLOCKMQ_MQTT_LISTENERS_TLS_HOST: 0.0.0.0
  FLOCKMQ_MQTT_LISTENERS_TLS_PORT: "8883"
  FLOCKMQ_MQTT_LISTENERS_TLS_TLS_CERT: /etc/flockmq/init/tls-cert.pem
  FLOCKMQ_MQTT_LISTENERS_TLS_TLS_KEY: /etc/flockmq/init/tls-key.pem
  FLOCKMQ_API_HOST: 0.0.0.0
  FLOCKMQ_API_PORT: "8091"
  FLOCKMQ_API_TOKEN_FILE: /etc/flockmq/init/api-token
  FLOCKMQ_API_TLS_CERT: /etc/flockmq/init/tls-cert.pem
  FLOCKMQ_API_TLS_KEY: /etc/flockmq/init/tls-key.pem
  FLOCKMQ_NODE_STOP_SECONDS_MAX: "30"
  FLOCKMQ_NODE_WORKER_PORTS_FROM: "7800"
  FLOCKMQ_LOG_FORMAT: json
---
# Nodes discover each other through this service. It includes unready pods, because a node must join before it is ready.
apiVersion: v1
kind: Service
metadata:
  name: flockmq-nodes
  labels: { app.kubernetes.io/name: flockmq }
spec:
  clusterIP: None
  ipFamilyPolicy: PreferDualStack
  publishNotReadyAddresses: true
  selector: { app.kubernetes.io/name: flockmq }
  ports:
    - { name: gossip-udp, port: 7946, targetPort: gossip-udp, protocol: UDP }
    - { name: gossip-tcp, port: 7946, targetPort: gossip-tcp, protocol: TCP }
    - { name: rpc, port: 7947, targetPort: rpc, protocol: TCP }
---
# Resolves to the pods that are ready and not terminating. Without any, a terminating pod stops waiting for the others.
apiVersion: v1
kind: Service
metadata:
  name: flockmq-ready
  labels: { app.kubernetes.io/name: flockmq }
spec:
  clusterIP: None
  selector: { app.kubernetes.io/name: flockmq }
  ports:
    - { name: rpc, port: 7947, targetPort: rpc, protocol: TCP }
---
# Clients connect to ready nodes through this service. Use `type: LoadBalancer` to expose it outside Kubernetes.
apiVersion: v1
kind: Service
metadata:
  name: flockmq
  labels: { app.kubernetes.io/name: flockmq }
spec:
  type: ClusterIP
  selector: { app.kubernetes.io/name: flockmq }
  ports:
    - { name: mqtts, port: 8883, targetPort: mqtts, protocol: TCP }
---
# The HTTP API, for operators and monitoring. Any node answers for the whole cluster.
apiVersion: v1
kind: Service
metadata:
  name: flockmq-api
  labels: { app.kubernetes.io/name: flockmq }
spec:
  selector: { app.kubernetes.io/name: flockmq }
  ports:
    - { name: api, port: 8091, targetPort: api, protocol: TCP }
---
# Evict one pod at a time, because a range with three replicas needs two for its quorum.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: flockmq
  labels: { app.kubernetes.io/name: flockmq }
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app.kubernetes.io/name: flockmq }
---
# Only FlockMQ pods may reach the gossip and RPC ports.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: flockmq
  labels: { app.kubernetes.io/name: flockmq }
spec:
  podSelector:
    matchLabels: { app.kubernetes.io/name: flockmq }
  policyTypes: [ Ingress ]
  ingress:
    - from:
        - podSelector:
            matchLabels: { app.kubernetes.io/name: flockmq }
      ports:
        - { port: 7946, protocol: UDP }
        - { port: 7946, protocol: TCP }
        - { port: 7947, protocol: TCP }
        # Two ports for each of up to 32 workers.
        - { port: 7800, endPort: 7863, protocol: UDP }
        - { port: 7800, endPort: 7863, protocol: TCP }
    - ports:
        - { port: 8883, protocol: TCP }
        - { port: 8091, protocol: TCP }
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: flockmq
  labels: { app.kubernetes.io/name: flockmq }
automountServiceAccountToken: false
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: flockmq
  labels: { app.kubernetes.io/name: flockmq }
spec:
  serviceName: flockmq-nodes
  replicas: 3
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
    matchLabels: { app.kubernetes.io/name: flockmq }
  template:
    metadata:
      labels: { app.kubernetes.io/name: flockmq }
    spec:
      # Service link variables would start with FLOCKMQ_, and the node would reject them as unknown settings.
      enableServiceLinks: false
      automountServiceAccountToken: false
      serviceAccountName: flockmq
      # Must exceed the preStop hook (one day and 30 s) plus node.stopSecondsMax.
      terminationGracePeriodSeconds: 86465
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        runAsGroup: 1000
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      affinity:
        podAntiAffinity:
          # One pod per machine. Otherwise a single machine failure could take two replicas, and with them the quorum.
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: { app.kubernetes.io/name: flockmq }
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: { app.kubernetes.io/name: flockmq }
      containers:
        - name: flockmq
          image: flockmq:0.8.0
          args: [ start, -c, /etc/flockmq/flockmq.yml ]
          envFrom:
            - configMapRef: { name: flockmq-environment }
          env:
            - name: FLOCKMQ_NODE_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: FLOCKMQ_CLUSTER_ADVERTISE
              valueFrom: { fieldRef: { fieldPath: status.podIP } }
            - name: FLOCKMQ_NODE_DATA
              value: /var/lib/flockmq/node
            - { name: FLOCKMQ_CONFIG, value: /etc/flockmq/flockmq.yml }
            # Without node.zone, the zone is this label of the pod, or else of its machine, from the API server.
            - { name: K8S_ZONE_LABEL, value: topology.kubernetes.io/zone }
            - name: K8S_POD_ZONE
              valueFrom: { fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/zone']" } }
            - name: K8S_NODE_NAME
              valueFrom: { fieldRef: { fieldPath: spec.nodeName } }
            - { name: K8S_CREDENTIALS, value: /etc/flockmq/kubernetes }
          ports:
            - { name: mqtts, containerPort: 8883, protocol: TCP }
            - { name: api, containerPort: 8091, protocol: TCP }
            - { name: gossip-tcp, containerPort: 7946, protocol: TCP }
            - { name: gossip-udp, containerPort: 7946, protocol: UDP }
            - { name: rpc, containerPort: 7947, protocol: TCP }
          # Allows five minutes to start, because recovering the database after a crash can be slow.
          startupProbe:
            httpGet: { path: /healthz, port: api, scheme: HTTPS }
            periodSeconds: 5
            failureThreshold: 60
            terminationGracePeriodSeconds: 65
          # Checks only that the process responds. Never use /readyz here: a restart cannot restore a lost quorum.
          livenessProbe:
            httpGet: { path: /healthz, port: api, scheme: HTTPS }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
            terminationGracePeriodSeconds: 65
          readinessProbe:
            httpGet: { path: /readyz, port: api, scheme: HTTPS }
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
                    domain=$(sed -n 's/^search *\([^ ]*[^ .]\).*/\1/p' /etc/resolv.conf);
                    timeout 86400 flockmq safe-to-stop --wait --while-resolves "flockmq-ready.$domain." -c /etc/flockmq/flockmq.yml;
                    sleep 5; timeout 25 flockmq drain -c /etc/flockmq/flockmq.yml; true
          resources:
            requests: { cpu: "1", memory: 2Gi }
            # The node refuses new connections above 75 % of this limit.
            limits: { memory: 2Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ ALL ] }
          volumeMounts:
            - { name: data, mountPath: /var/lib/flockmq }
            # Commands such as `restore -` and `check` write temporary files, and the root file system is read-only.
            - { name: flockmq-tmp, mountPath: /tmp }
            # A subPath mount is never updated. That suits flockmq.yml, which is read at start-up, but not certificates.
            - { name: config, mountPath: /etc/flockmq/flockmq.yml, subPath: flockmq.yml, readOnly: true }
            - { name: flockmq-init, mountPath: /etc/flockmq/init, readOnly: true }
            - { name: flockmq-kubernetes, mountPath: /etc/flockmq/kubernetes, readOnly: true }
      volumes:
        - { name: flockmq-tmp, emptyDir: {} }
        # The mode is 0440 in decimal.
        - name: config
          secret: { secretName: flockmq-config, defaultMode: 288 }
        - name: flockmq-init
          secret: { secretName: flockmq-init, defaultMode: 288 }
        - name: flockmq-kubernetes
          projected:
            sources:
              - serviceAccountToken: { path: token }
              - configMap: { name: kube-root-ca.crt, optional: true, items: [ { key: ca.crt, path: ca.crt } ] }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ ReadWriteOnce ]
        resources:
          # Enough for one stream that holds 10 GiB. An existing StatefulSet must keep the size that it has.
          requests: { storage: 40Gi }
