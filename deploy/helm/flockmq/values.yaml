# The name of the resources, instead of one from the release's name. It cannot change after the installation.
fullnameOverride: ""

# Number of nodes. Decommission a node before you lower it: see docs/operations/kubernetes.md.
replicaCount: 3

# Separate nodes that accept the clients. With one or more, the nodes of replicaCount only store data.
clientNodes:
  replicaCount: 0
  # These keys may be set here too, and default to the top-level values:
  # resources, persistence, antiAffinity, nodeSelector, tolerations, podAnnotations, podLabels, priorityClassName, drainSeconds.

# Separate nodes for the routes, for the sessions and streams, and for the retained messages. Each takes the keys of
# clientNodes. The nodes of replicaCount keep the node roles that have no nodes of their own. If none is left, it may be 0.
distNodes:
  replicaCount: 0
inboxNodes:
  replicaCount: 0
retainNodes:
  replicaCount: 0

image:
  # Build the image from deploy/docker/Dockerfile, and push it to your registry.
  repository: flockmq
  # Defaults to the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# The files of `flockmq init`, which give the cluster TLS, stored users and user roles. Set both for a new installation.
init:
  # A Secret with the files api-token, cluster-secret, tls-cert.pem, tls-key.pem and, for renewals, tls-ca-key.pem.
  secretName: ""
  # Content of the configuration: --set-file init.config=flockmq.yml. The chart replaces its paths, addresses and ports.
  config: ""

# Without `init`, the users come from a file.
auth:
  # Content of the users file: --set-file auth.users=users.yml. When empty, the release keeps the users that it has.
  users: ""
  # A Secret of your own, with the keys cluster-secret, api-token and (for plugins.auth: file) users.yml.
  # When empty, the chart generates the first two values once. No upgrade or rollback changes them.
  existingSecret: ""

# MQTT over TLS on port 8883, and over secure WebSocket on 8084.
tls:
  # A Secret with the keys tls.crt and tls.key. Setting it enables both listeners.
  # With `init`, port 8883 is open already, and this replaces its certificate.
  secretName: ""
  # A new LoadBalancer or NodePort service without a certificate gets one from the chart, for the service's own names and
  # these DNS names and IP addresses. A change keeps the CA.
  hosts: []
  # Require client certificates signed by the Secret's ca.crt.
  requireClientCert: false
  # Keep the plaintext listeners on 1883 and 8083 open beside the TLS listeners, and on a LoadBalancer or NodePort service.
  keepPlaintext: false

# Devices publish by HTTP POST, on port 8080, or on 8443 with the settings under `tls`. See docs/applications/http-devices.md.
httpDevices:
  enabled: false

# Certificates between nodes. Without them, the cluster secret encrypts their traffic.
# To add them to a running cluster, see docs/security/overview.md#encryption-between-nodes.
rpcTls:
  # A Secret with the keys tls.crt, tls.key and ca.crt. Use a CA that signs nothing else.
  secretName: ""

# Broker configuration, merged over the chart's own. See docs/reference/configuration.md.
# Without `init`, it is stored in a ConfigMap, so pass secrets through extraEnv instead.
config: {}

# The service that clients connect to. It has a port for every enabled MQTT listener.
service:
  type: ClusterIP
  annotations: {}
  # For LoadBalancer and NodePort. Local preserves the clients' addresses, which source networks and address bans need.
  # With it, a NodePort serves only on the Kubernetes nodes that run a pod. Cluster serves on all, but hides the addresses.
  externalTrafficPolicy: Local
  # PreferDualStack or RequireDualStack accepts clients over both IPv4 and IPv6.
  ipFamilyPolicy: ""
  # For LoadBalancer: the networks that may connect, such as 10.0.0.0/8. When empty, all may.
  loadBalancerSourceRanges: []
  # For LoadBalancer: an implementation other than the cluster's default. Kubernetes does not allow an upgrade to change it.
  loadBalancerClass: ""

# Kubernetes does not allow an upgrade to change these.
persistence:
  # When empty, a release keeps the size that it has, and a new one gets 40Gi: enough for one stream that holds 10 GiB.
  # With `helm template` or Argo CD, set it at installation: see README.md.
  size: ""
  # Defaults to the cluster's default storage class.
  storageClass: ""

resources:
  requests: { cpu: "1", memory: 2Gi }
  # The node refuses new connections above 75 % of this limit.
  limits: { memory: 2Gi }

# Maximum time that a terminating pod keeps running because a quorum needs it, as when another pod is down. 0 never waits.
quorumWaitSeconds: 86400

# Time that a terminating pod has to move its leaders and clients to other nodes.
drainSeconds: 20

# required: one pod per machine. preferred: pods may share a machine, whose failure can then break a quorum.
antiAffinity: required
nodeSelector: {}
tolerations: []
podAnnotations: {}
# These, the priority and the security contexts also apply to the pods for backups, maintenance and the check before an upgrade.
podLabels: {}
priorityClassName: ""

# Each key replaces the chart's. By default, a pod runs without root, with the RuntimeDefault seccomp profile.
podSecurityContext: {}
# The same for the container, which by default has no capabilities and a read-only root file system.
securityContext: {}
# Runs the pods as user and group 1000. Set it to false where the platform assigns them, as OpenShift does.
fixedUser: true

# Nodes learn their zone from a label of their pod, or else of its machine, and spread each range's replicas over the zones.
zone:
  enabled: true
  label: topology.kubernetes.io/zone
  # Of the pods over the zones. With `required`, a pod stays pending rather than crowd a zone or use a machine without the label.
  spread: preferred
  # true creates a ClusterRole and its binding that allow `get` on nodes, which takes a cluster's administrator. Without them,
  # only a label of the pod gives a zone. auto keeps them if the installed release has them, and creates none.
  rbac: auto
  # An existing ServiceAccount for the pods. When empty, the chart creates one.
  serviceAccount: ""

# Allows one evicted pod at a time.
podDisruptionBudget:
  enabled: true

# Allows only the nodes to reach the gossip and RPC ports, including those of workers.
networkPolicy:
  enabled: true

extraEnv: []
extraVolumes: []
extraVolumeMounts: []

# A CronJob that backs up the cluster to a volume, which outlives `helm uninstall`. See docs/operations/backup.md.
backup:
  enabled: false
  schedule: "17 */6 * * *"
  # Number of intact backups to keep. The volume needs space for one more.
  keep: 8
  # A backup that takes longer fails.
  deadlineSeconds: 18000
  # A PersistentVolumeClaim of your own, preferably on storage that cannot be lost with the cluster.
  # When empty, the chart creates one of this size and class.
  existingClaim: ""
  size: 100Gi
  storageClass: ""
  # Further options of `flockmq backup`, such as --no-history.
  extraArgs: []
  # With config.api.tls: the Secret whose tls.crt is the API's certificate. Defaults to tls.secretName.
  # The certificate of `init` needs no value here.
  apiSecretName: ""
  # Also those of the maintenance pod, and of the check before an upgrade.
  resources:
    requests: { cpu: 100m, memory: 512Mi }
    limits: { memory: 2Gi }

# An idle pod with the backup volume, for `flockmq restore`. Backups are suspended while it exists.
maintenance:
  enabled: false
  # The pod of a node, such as flockmq-0. Setting it enables the maintenance pod, and gives it that pod's volume
  # for `flockmq check`, `salvage` and `recover`.
  pod: ""
