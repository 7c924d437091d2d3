# Three nodes as a StatefulSet: README.md beside this file has the steps. The secret `flockmq` is made by hand.
apiVersion: v1
kind: ConfigMap
metadata:
  name: flockmq
  labels: { app.kubernetes.io/name: flockmq }
data:
  flockmq.yml: |
    # Names, addresses and secrets come from the environment of the container.
    cluster:
      host: 0.0.0.0
      # The headless service: one name for the addresses of all pods, ready or not.
      seeds: [ "flockmq-nodes:7946" ]
      # The first time, all three found the cluster together. It stays 3 when replicas are added later.
      expect: 3
    mqtt:
      listeners:
        tcp: { host: 0.0.0.0 }
        ws: { host: 0.0.0.0 }
    api:
      host: 0.0.0.0
    plugins:
      auth: file
      authFile: { path: /etc/flockmq/secret/users.yml }
    node:
      stopSecondsMax: 30
    log:
      format: json
---
# How the nodes find each other. Ready or not: they must meet before they can be ready.
apiVersion: v1
kind: Service
metadata:
  name: flockmq-nodes
  labels: { app.kubernetes.io/name: flockmq }
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app.kubernetes.io/name: flockmq }
  ports:
    - { name: gossip-udp, port: 7946, targetPort: gossip-udp, protocol: UDP }
    - { name: gossip-tcp, port: 7946, targetPort: gossip-tcp, protocol: TCP }
    - { name: rpc, port: 7947, targetPort: rpc, protocol: TCP }
---
# Where clients connect: to nodes that are ready. `type: LoadBalancer` opens it to the world.
apiVersion: v1
kind: Service
metadata:
  name: flockmq
  labels: { app.kubernetes.io/name: flockmq }
spec:
  type: ClusterIP
  selector: { app.kubernetes.io/name: flockmq }
  ports:
    - { name: mqtt, port: 1883, targetPort: mqtt, protocol: TCP }
    - { name: ws, port: 8083, targetPort: ws, protocol: TCP }
---
# For operators and monitoring; any node answers for the whole cluster.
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
# Of three nodes one at a time: two are a majority.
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
# Between nodes talk nodes alone.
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
    - ports:
        - { port: 1883, protocol: TCP }
        - { port: 8083, protocol: TCP }
        - { port: 8091, protocol: TCP }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: flockmq
  labels: { app.kubernetes.io/name: flockmq }
spec:
  serviceName: flockmq-nodes
  replicas: 3
  # All at once: none of them can be ready before it sees the others.
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
  # A node that came back catches up before the next one goes.
  minReadySeconds: 15
  selector:
    matchLabels: { app.kubernetes.io/name: flockmq }
  template:
    metadata:
      labels: { app.kubernetes.io/name: flockmq }
    spec:
      # The variables of services would begin with FLOCKMQ_, which are configuration: unknown ones stop the start.
      enableServiceLinks: false
      automountServiceAccountToken: false
      # preStop, then node.stopSecondsMax, and some more.
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        runAsGroup: 1000
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      affinity:
        podAntiAffinity:
          # Two nodes on one machine fall together, and with them the majority.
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
          image: flockmq:0.1.0
          args: [ start, -c, /etc/flockmq/flockmq.yml ]
          env:
            - name: FLOCKMQ_NODE_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: FLOCKMQ_CLUSTER_ADVERTISE
              valueFrom: { fieldRef: { fieldPath: status.podIP } }
            - name: FLOCKMQ_NODE_DATA
              value: /var/lib/flockmq/node
            - name: FLOCKMQ_CLUSTER_SECRET
              valueFrom: { secretKeyRef: { name: flockmq, key: cluster-secret } }
            - name: FLOCKMQ_API_TOKEN
              valueFrom: { secretKeyRef: { name: flockmq, key: api-token } }
          ports:
            - { name: mqtt, containerPort: 1883, protocol: TCP }
            - { name: ws, containerPort: 8083, protocol: TCP }
            - { name: api, containerPort: 8091, protocol: TCP }
            - { name: gossip-tcp, containerPort: 7946, protocol: TCP }
            - { name: gossip-udp, containerPort: 7946, protocol: UDP }
            - { name: rpc, containerPort: 7947, protocol: TCP }
          # Reading back what is stored may take long after a crash: five minutes.
          startupProbe:
            httpGet: { path: /healthz, port: api }
            periodSeconds: 5
            failureThreshold: 60
          # The process answers. Never /readyz: nodes without a majority are not helped by a restart.
          livenessProbe:
            httpGet: { path: /healthz, port: api }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: { path: /readyz, port: api }
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 2
          lifecycle:
            preStop:
              # Services take the pod out first; then leaders and clients move to the other nodes, at a bounded rate. SIGTERM ends
              # the connections that are left. A drain that fails, as when all pods go, holds nothing up.
              exec: { command: [ sh, -c, "sleep 5; timeout 20 flockmq drain -c /etc/flockmq/flockmq.yml; true" ] }
          resources:
            requests: { cpu: "1", memory: 2Gi }
            # The node takes no connections above three quarters of it.
            limits: { memory: 2Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ ALL ] }
          volumeMounts:
            - { name: data, mountPath: /var/lib/flockmq }
            # A subPath mount is never updated. That suits flockmq.yml, which is read at start-up, but not users or certificates.
            - { name: config, mountPath: /etc/flockmq/flockmq.yml, subPath: flockmq.yml, readOnly: true }
            - { name: secret, mountPath: /etc/flockmq/secret, readOnly: true }
      volumes:
        - name: config
          configMap: { name: flockmq }
        - name: secret
          secret:
            secretName: flockmq
            items: [ { key: users.yml, path: users.yml } ]
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ ReadWriteOnce ]
        resources:
          requests: { storage: 20Gi }
