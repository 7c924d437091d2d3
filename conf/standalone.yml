# FlockMQ, one node. Every key is here with its default: take the # from a line that you change.
# Made by `flockmq config example`; check yours with `flockmq config check -c FILE`.
# Numbers may carry units: 100k, 10M (powers of 1000), 64Ki, 10MiB (powers of 1024), 500ms, 1m30s, 2h.
# Values may refer to the environment: ${NAME} or ${NAME:-default}. Write $${ for a literal ${.
# The environment (FLOCKMQ_API_PORT=8091) comes before this file, and --set api.port=8091 before both.

# This process.
node:
  # Name shown to operators. Without a value: the machine's host name.
  #name:
  # What fails together, such as a rack or an availability zone; told to the other nodes. Without a value: all
  # nodes are in one place.
  #zone:
  # Short words by which `flockmq traffic` chooses the nodes that serve a tenant; the zone is one too, as
  # zone=ZONE.
  #tags: []
  # What the node does: clients (mqtt), ranges of subscriptions, sessions and retained messages (dist, inbox,
  # retain), /api/v1 (api). (a list of mqtt, dist, inbox, retain, api)
  #roles: [ mqtt, dist, inbox, retain, api ]
  # Folder for everything that the node keeps.
  #data: ./data
  # How long a graceful stop may take before the process ends anyway. (an integer from 1 to 600 seconds)
  #stopSecondsMax: 10

# Where state is kept, below the folder `node.data`.
store:
  # 'auto' takes RocksDB, and LMDB where that has no binary; a folder stays with its engine. 'memory' forgets
  # at the end. (one of auto, rocksdb, lmdb, memory)
  #engine: auto
  # Memory for blocks that were read from disk (RocksDB only). (bytes from 4MiB to 1024GiB)
  #cacheBytes: 64MiB
  # Memory for what was written last (RocksDB only); the write-ahead log grows to four times of it. With
  # gigabytes of queues, 256MiB spare the disk half of its work. (bytes from 4MiB to 1GiB)
  #memtableBytes: 52MiB
  # A write that waits longer for the disk makes the node not ready, and it refuses what needs space. (an
  # integer from 100 to 600000 ms)
  #hangMs: 5000
  # Starts although the disk lost acknowledged writes; set it for one start, when you know what is gone.
  #acceptLoss: false

# How nodes find and watch each other.
cluster:
  # Clusters of other names are not listened to.
  #name: flockmq
  # Address to listen on for other nodes; 0.0.0.0 or :: for all. Beyond loopback needs cluster.secret or
  # rpc.tls.
  #host: 127.0.0.1
  # UDP and TCP port; 0 takes any free one. (an integer from 0 to 65535)
  #port: 7946
  # Where others find this node: host, host:port or [ip6]:port. Without a value: cluster.host, or where that
  # is all addresses, the one that leads to the seeds.
  #advertise:
  # Nodes to ask at first, host:port each; a name stands for all its addresses. Without any, this node founds
  # a cluster.
  #seeds: []
  # Nodes that found the cluster together, as soon as they all see each other; the same number on each. (an
  # integer from 1 to 256) Without a value: a node that has seeds waits for a member among them.
  #expect:
  # Shared by all nodes: encrypts gossip and authenticates links. The first encrypts, all decrypt, so that it
  # can be changed node by node.
  #secret: []
  # File to read `secret` from at start-up, one item per line.
  #secretFile:
  # Lets a node listen beyond loopback without a secret: whoever reaches the port may join.
  #insecure: false

# How nodes work together.
rpc:
  # Address to listen on. Without a value: cluster.host.
  #host:
  # TCP port (gRPC); 0 takes any free one. (an integer from 0 to 65535)
  #port: 7947
  # Certificates by which nodes know each other, on both sides of a link; all three, or none. Changed files
  # are reloaded without a restart.
  tls:
    # PEM file: certificate chain of this node. Without a value: no TLS.
    #cert:
    # PEM file: private key. Without a value: no TLS.
    #key:
    # PEM file: authorities that sign nodes. Without a value: no TLS.
    #ca:

# The MQTT front end.
mqtt:
  # Where clients connect, by a name of your choice; `enabled: false` turns a default one off.
  listeners:
    tcp:
      # Whether it is opened.
      #enabled: true
      # What is spoken below MQTT. (one of tcp, tls, ws, wss, unix)
      #type: tcp
      # Address to listen on; 0.0.0.0 or :: for all.
      #host: 127.0.0.1
      # TCP port; 0 takes any free one. (an integer from 0 to 65535) Without a value: tcp 1883, tls 8883, ws
      # 8083, wss 8084.
      #port: 1883
      # URL path of ws and wss; file of a unix socket. Without a value: /mqtt for ws and wss.
      #path:
      # Connections that wait to be accepted; the kernel may allow fewer (net.core.somaxconn). (an integer
      # from 1 to 65535)
      #backlog: 4096
      # Whether every connection begins with a PROXY protocol header, version 1 or 2; never guessed. (one of
      # off, required)
      #proxyProtocol: off
      # Connections open at a time on this listener. (an integer from 1 to 10000000) Without a value: only
      # mqtt.limits.connectionsMax counts.
      #connectionsMax:
      # Origins from which web pages may open ws and wss, such as https://example.org; an empty list allows
      # all.
      #origins: []
      # IP addresses or CIDR ranges of the HTTP proxies whose X-Forwarded-For header is trusted on ws and wss.
      #trustedProxies: []
      # Certificates of tls and wss; changed files are read again without a restart.
      tls:
        # PEM file: certificate chain. Without a value: needed for tls and wss.
        #cert:
        # PEM file: private key. Without a value: needed for tls and wss.
        #key:
        # PEM file: authorities that sign client certificates. Without a value: the system's authorities.
        #ca:
        # Refuses clients without a certificate that `ca` signed.
        #requireClientCert: false
        # Field of the client certificate's subject that names the tenant. (one of none, cn, o, ou)
        #tenantFromCert: none
        # Field that names the user: the certificate alone says who it is, and no password is looked at. (one
        # of none, cn, o, ou)
        #userFromCert: none
    ws:
      #type: ws
      #port: 8083
  # Bounds of this node; what a tenant may use is set under `tenants`.
  limits:
    # Largest packet taken from a client; announced to MQTT 5 clients. (bytes from 1KiB to 16MiB)
    #packetBytesMax: 1MiB
    # Time from the accepted connection to a complete CONNECT, TLS and WebSocket handshake included. (an
    # integer from 1 to 300 seconds)
    #connectTimeoutSeconds: 10
    # Connections open at a time; the limit of open files, less 500 for the rest, may be lower. (an integer
    # from 1 to 10000000)
    #connectionsMax: 1000000
    # New connections a second on each listener, as many at once after a quiet second; the others are closed.
    # (an integer from 1 to 1000000 per second)
    #connectionRatePerSecond: 10000
    # TLS handshakes under way at a time on each listener, each counted for a second at most; the others wait,
    # unread. (an integer from 1 to 100000)
    #handshakesMax: 256
    # Processes for TLS clients that come in a rush, so that their handshakes hold up no message; started when
    # needed, 0 = never. (an integer from 0 to 16) Without a value: 2, or 0 where the node has only one core.
    #tlsProcessesMax:
    # Password hashes computed at a time: each takes 32 MiB, 100 ms and one of libuv's threads (4 by default).
    # (an integer from 1 to 64)
    #passwordHashesMax: 2
    # Unsent bytes a slow client may leave before QoS 0 is dropped for it and QoS 1 and 2 wait. (bytes from
    # 64KiB to 1GiB)
    #outputBytesPerConnectionMax: 4MiB
    # Memory of the node and its TLS processes (resident) above which no new connection is taken. Connections
    # are also refused above 75% of the JavaScript heap limit (--max-old-space-size). (bytes from 64MiB to
    # 1024GiB) Without a value: three quarters of the memory that this machine or container has.
    #processBytesMax:
    # Bytes held for all clients together (unsent, unread) above which those that hold most are closed. (bytes
    # from 16MiB to 1024GiB) Without a value: a quarter of the memory that this machine or container has.
    #heldBytesMax:
    # QoS 1 and 2 publishes of a 3.x client that may await an answer; then it is read no further until one
    # leaves. (an integer from 1 to 65535)
    #inFlight3Max: 4096
    # QoS 1 and 2 payloads of a client that may await an answer; then it is read no further until half are
    # answered. (bytes from 16KiB to 1GiB)
    #inFlightBytesMax: 1MiB
    # Parsing of client input in one turn of the event loop, before other work gets its turn. (an integer from
    # 1 to 100 ms)
    #turnMsMax: 5
  # Clients that connect and break off again and again.
  flapping:
    # Shuts out a client for a while that loses its connection again and again, such as two with one id.
    #enabled: false
    # Abrupt ends of connections of one client id within the window that lead to the ban. (an integer from 2
    # to 10000)
    #disconnectsMax: 15
    # The time over which they are counted. (an integer from 1 to 86400 seconds)
    #windowSeconds: 60
    # How long the client is shut out (MQTT 5 reason 0x8A). (an integer from 1 to 86400 seconds)
    #banSeconds: 300
    # Clients that are watched at a time; the one whose last abrupt end is longest ago is forgotten first. (an
    # integer from 100 to 10000000)
    #clientsMax: 100000
  # Sends clients of a node that has too many to the others; `flockmq rebalance` asks for it.
  rebalance:
    # Does it without being asked. For clients that find another node by themselves: through a balancer, or
    # with several addresses.
    #automatic: false
    # How far above the mean of all nodes a node must be to give connections away. (an integer from 0 to 10000
    # percent)
    #spreadPercent: 20
    # Connections that a node with too many ends at most, by default. (an integer from 1 to 100000 per second)
    #perSecond: 50
    # Where MQTT 5 clients find this node, for those that others send here (Server Reference). Without a
    # value: they are told to go, not where to.
    #reference:
  # Figures of the broker as topics.
  sys:
    # Publishes figures of the cluster and of its nodes under $SYS/broker/, by the names that mosquitto uses.
    #enabled: false
    # Time from one value to the next. (an integer from 1 to 3600 seconds)
    #periodSeconds: 10
    # The tenant whose clients may read them; no other sees them.
    #tenant: default

# The HTTP side: /healthz, /readyz, /metrics, /api/v1.
api:
  # Address to listen on; beyond loopback needs a token.
  #host: 127.0.0.1
  # TCP port; 0 takes any free one. (an integer from 0 to 65535)
  #port: 8091
  # Bearer token that may do everything. Without a value: only `tokens` count, and without any no token is
  # asked for.
  #token:
  # File to read `token` from at start-up.
  #tokenFile:
  # Tokens that may do less, by a name of your choice.
  tokens:
    # One key for each token, such as:
    # name:
    #   # The bearer token itself. Without a value: refused.
    #   token:
    #   # File to read `token` from at start-up.
    #   tokenFile:
    #   # What it may do, each role with all before it: look; publish and read messages; look after clients and
    #   # nodes; change the cluster, and what tenants may. (one of read, publish, operate, admin)
    #   role: read
    #   # The only tenant that it reaches. Without a value: all tenants, and the cluster itself.
    #   tenant:
  # HTTPS in place of HTTP; changed files are read again without a restart.
  tls:
    # PEM file: certificate chain. Without a value: HTTP.
    #cert:
    # PEM file: private key. Without a value: HTTP.
    #key:

# Figures for others than those who read /metrics.
metrics:
  # Pushes the figures of /metrics to an InfluxDB, in its line protocol.
  influx:
    # Where to. Without a value: nothing is pushed.
    #url:
    # Its token; for version 1 `user:password`. Without a value: none is sent.
    #token:
    # File to read `token` from at start-up.
    #tokenFile:
    # Time from one push to the next. (an integer from 1 to 3600 seconds)
    #periodSeconds: 10

# What decides for the broker. A module is a package name, or a path (./my.js) from the working folder.
plugins:
  # Who may connect and do what: 'none' (anybody, everything), 'file', 'jwt', 'http', or a module.
  #auth: none
  # Options of `auth: 'none'`.
  authNone:
    # Lets a broker without authentication listen beyond loopback: anybody who reaches it may do all.
    #beyondLoopback: false
  # Options of `auth: 'file'`.
  authFile:
    # File of user names and password hashes, written by `flockmq passwd`. Without a value: nobody can log in.
    #path:
    # File of permissions by topic pattern. Without a value: who is logged in may do everything in the own
    # tenant.
    #acl:
  # Options of `auth: 'jwt'`: clients show tokens that somebody else signed.
  authJwt:
    # URL of the key set (JWKS) of whoever signs the tokens. Without a value: keys come from keyFile or
    # secret.
    #jwks:
    # File of public keys or certificates (PEM) or of a key set (JSON); read again when it changes. Without a
    # value: keys come from jwks or secret.
    #keyFile:
    # What signer and broker share, at least 32 bytes; for the algorithms HS256, HS384 and HS512. Without a
    # value: keys come from jwks or keyFile.
    #secret:
    # File to read `secret` from at start-up.
    #secretFile:
    # Signatures that are taken. (a list of RS256, RS384, RS512, PS256, PS384, PS512, ES256, ES384, ES512,
    # EdDSA, HS256, HS384, HS512)
    #algorithms: [ RS256, ES256, EdDSA ]
    # Who may have made the token (iss); an empty list takes any.
    #issuer: []
    # For whom it must be made (aud), one of them; an empty list also takes tokens made for other services.
    #audience: []
    # How far the signer's clock may be off. (an integer from 0 to 300 seconds)
    #clockToleranceSeconds: 5
    # Refuses tokens that never expire (without exp). A connection ends when its token does.
    #expiryRequired: true
    # The field of CONNECT that holds the token. (one of password, username)
    #tokenFrom: password
    # Name of the MQTT 5 authentication method whose data is a token; with it a client renews its token.
    #method: jwt
    # Claim with the tenant. Without a value: clients belong to the tenant `default`.
    #tenantClaim:
    # Claim with the name of the user; a.b is b inside of a.
    #userClaim: sub
    # Claim that must be the client id. Without a value: a token is good for any client id.
    #clientIdClaim:
    # Claims that are kept as attributes of the client.
    #attributeClaims: []
    # Claim with permissions by topic pattern; a token without it permits nothing. Without a value: who has a
    # token may do everything in the own tenant.
    #permissionsClaim:
    # Age at which the key set is fetched again, while the old one is used; an unknown key id fetches it at
    # once. (an integer from 10 to 86400 seconds)
    #refreshSeconds: 300
    # Age at which a key set that could not be fetched again is trusted no more. (an integer from 10 to
    # 2592000 seconds)
    #staleSecondsMax: 86400
  # Options of `auth: 'http'`: a service of yours is asked.
  authHttp:
    # Asked once for each CONNECT, by POST with JSON: who is it, and what may it do? Without a value: nobody
    # can log in.
    #url:
    # Asked for each topic and filter of clients whose answer held no permissions. Without a value: the answer
    # to the CONNECT says all.
    #checkUrl:
    # Headers of every call, such as 'Authorization: Bearer ...'.
    #headers: []
    # File to read `headers` from at start-up, one item per line.
    #headersFile:
    # Calls at a time to each URL; the others wait, within plugins.deadlineMs. (an integer from 1 to 10000)
    #callsMax: 50
    # How long a check that allowed something holds; what is withdrawn ends within this time. (an integer from
    # 2 to 86400 seconds)
    #allowedSeconds: 60
    # How long a check that denied something holds. (an integer from 1 to 86400 seconds)
    #deniedSeconds: 5
    # Answers that are remembered, of clients and of checks; the least recently used one is forgotten first.
    # (an integer from 100 to 10000000)
    #rememberedMax: 100000
    # Without an answer 'refuse' refuses; 'remember' takes the last one to the same question, for one with the
    # same password. (one of refuse, remember)
    #whenDown: refuse
    # How old such an answer may be with 'remember'. (an integer from 1 to 2592000 seconds)
    #rememberSeconds: 86400
  # Modules that are told of events: connects, drops, refusals.
  #events: []
  # Where events go, each place with a name of your choice.
  sinks:
    # One key for each sink, such as:
    # name:
    #   # Whether they are sent by HTTP, published as messages, or written to the log. (one of webhook, topic, log)
    #   type: webhook
    #   # Which events, such as client.* or message.dropped; * is any text.
    #   types: [ client.connected, client.disconnected, client.refused ]
    #   # Of which tenants, such as acme-*; an empty list: all.
    #   tenants: []
    #   # Of which client ids, such as sensor-*; an empty list: all.
    #   clients: []
    #   # Where a webhook gets them, by POST with JSON, many at a time. Without a value: needed with type webhook.
    #   url:
    #   # Headers of a webhook's calls, such as 'Authorization: Bearer ...'.
    #   headers: []
    #   # File to read `headers` from at start-up, one item per line.
    #   headersFile:
    #   # Events in one call of a webhook. (an integer from 1 to 10000)
    #   batchMax: 500
    #   # How long an event may wait for others to come with it. (an integer from 0 to 60000 ms)
    #   delayMs: 1000
    #   # Events that wait while a webhook does not answer; more are lost, and counted. (an integer from 1 to
    #   # 1000000)
    #   waitingMax: 10000
    #   # First levels of the topics, closed to clients: client.connected goes to $events/client/connected.
    #   topic: $events
    #   # Tenant whose clients get the messages. Without a value: each event goes to its own tenant.
    #   tenant:
    #   # Events that are published or written; more are lost, and counted. (an integer from 1 to 100000 per second)
    #   perSecondMax: 1000
  # Module that gives settings of tenants. Without a value: settings of tenants come from the configuration.
  #settings:
  # Module that says whether a tenant may use more. Without a value: only the quotas in the settings count.
  #throttle:
  # Module that sends clients to other servers (MQTT 5 0x9C, 0x9D). Without a value: every client stays here.
  #balancer:
  # Module that changes user properties of published messages. Without a value: they go on as they came.
  #userProperties:
  # Modules that take messages for receivers that are no MQTT clients.
  #subBrokers: []
  # How long a module may take for an answer; then the broker answers without it, and refuses in doubt. (an
  # integer from 10 to 60000 ms)
  #deadlineMs: 5000

# Subscriptions.
dist:
  # Nodes with a copy of each range that decide by majority: 1, 3, 5, 7 or 9; never more than there are. (an
  # integer from 1 to 9)
  #replicas: 3

# Persistent sessions and their queues.
inbox:
  # Nodes with a copy of each range that decide by majority: 1, 3, 5, 7 or 9; never more than there are. (an
  # integer from 1 to 9)
  #replicas: 3

# Retained messages.
retain:
  # Nodes with a copy of each range that decide by majority: 1, 3, 5, 7 or 9; never more than there are. (an
  # integer from 1 to 9)
  #replicas: 3

# Settings by tenant. Those under `default` are of all tenants; one of its own comes before.
tenants:
  # One key for each tenant, such as:
  default:
    # Accepts MQTT 3.1 clients.
    #mqtt31Enabled: true
    # Accepts MQTT 3.1.1 clients.
    #mqtt311Enabled: true
    # Accepts MQTT 5.0 clients.
    #mqtt5Enabled: true
    # Highest QoS of a PUBLISH, and the highest that a subscription is granted. (one of 0, 1, 2)
    #maximumQos: 2
    # Keeps retained messages.
    #retainEnabled: true
    # Allows + and # in topic filters.
    #wildcardSubscriptionEnabled: true
    # Allows subscription identifiers.
    #subscriptionIdentifierEnabled: true
    # Allows shared subscriptions ($share and $oshare).
    #sharedSubscriptionEnabled: true
    # Levels of a topic or filter; bounds the depth of the tree of filters, far above what names need. (an
    # integer from 1 to 1000)
    #topicLevelsMax: 128
    # Length of one level of a topic or filter; by default only the protocol bounds it. (bytes from 1 to
    # 65535)
    #topicLevelBytesMax: 65535
    # Length of a topic or filter; by default only the protocol bounds it. (bytes from 1 to 65535)
    #topicBytesMax: 65535
    # Refuses a payload that claims to be UTF-8 and is not; costs nothing where a message makes no claim.
    #payloadFormatValidation: true
    # Refuses control characters and Unicode non-characters in topics, filters, client ids and user names
    # (MQTT 5.0 5.4.9).
    #rejectControlCharacters: false
    # Topic aliases per connection and direction; each keeps a topic in memory; 0 = none. (an integer from 0
    # to 65535)
    #topicAliasMax: 16
    # Largest packet taken from a client; the bound of the node counts too, the smaller one is announced.
    # (bytes from 1KiB to 16MiB)
    #packetBytesMax: 1MiB
    # QoS 1 and 2 messages of a client that may await their acknowledgement; fills a link of 5 ms at 25,000
    # messages a second. (an integer from 1 to 65535)
    #receiveMaximum: 128
    # QoS 1 and 2 messages to a client that may await their acknowledgement; its own receive maximum counts
    # too, which a 3.x client cannot name. (an integer from 1 to 65535)
    #sendMaximum: 65535
    # Publishes of one client, and as many at once after a quiet second; 0 = no limit. (an integer from 0 to
    # 1000000 per second)
    #publishesPerSecondMax: 0
    # What a client above that rate gets: it is read more slowly, or an MQTT 5 one is disconnected (0x96). 3.x
    # clients cannot be told, and are always delayed. (one of delay, disconnect)
    #publishRatePolicy: delay
    # Bytes read from one client, which is read more slowly above it; 0 = no limit. (bytes per second from 0
    # to 1GiB)
    #readBytesPerSecondMax: 0
    # Bytes written to one client, which counts as a slow one above it; 0 = no limit. (bytes per second from 0
    # to 1GiB)
    #writtenBytesPerSecondMax: 0
    # Filters in one SUBSCRIBE; home automation sends up to 500. (an integer from 1 to 65535)
    #filtersPerSubscribeMax: 1000
    # Subscriptions of one session; bounds the memory that one client can take. (an integer from 1 to 1000000)
    #filtersPerSessionMax: 20000
    # Bytes of the filters of one session, which nodes keep in memory: 20,000 filters of 200 bytes. (bytes
    # from 64KiB to 1GiB)
    #filterBytesPerSessionMax: 4MiB
    # Shortest keep-alive of MQTT 5 clients: one with a shorter one is told to use this, none (0) stays none;
    # 0 = as the client says. (an integer from 0 to 65535 seconds)
    #keepAliveSecondsMin: 0
    # Longest keep-alive of MQTT 5 clients: one with a longer one or none is told to use this; 0 = as the
    # client says. (an integer from 0 to 65535 seconds)
    #keepAliveSecondsMax: 0
    # Keep-alive that MQTT 5 clients are told to use instead of their own; 0 = the client's own. (an integer
    # from 0 to 65535 seconds)
    #serverKeepAliveSeconds: 0
    # Publishes wills of clients whose connections a node ends because it stops or sends them elsewhere, as
    # MQTT says; false: they are expected back, and their wills are withdrawn.
    #willOnShutdown: true
    # Payload of a will; by default only the protocol bounds it. (bytes from 0 to 65535)
    #willBytesMax: 65535
    # Treats every session as one that ends with its connection.
    #forceTransient: false
    # Life of a session whose client asks for a shorter one; one that ends with its connection stays so. The
    # longest life counts more. (an integer from 0 to 4294967295 seconds)
    #sessionExpirySecondsMin: 0
    # Life of a session without connection, and the one of 3.x sessions with clean session 0: a device may be
    # away for a week; 4294967295 = for ever. (an integer from 0 to 4294967295 seconds)
    #sessionExpirySecondsMax: 604800
    # Retained messages that a subscription is sent at first; 0 = all that match. (an integer from 0 to
    # 100000000)
    #retainMatchMax: 0
    # Messages waiting for one session: three hours of one a second. (an integer from 1 to 10000000)
    #queueMessagesMax: 10000
    # Bytes waiting for one session; holds every queue of messages up to 6 KiB each. (bytes from 64KiB to
    # 64GiB)
    #queueBytesMax: 64MiB
    # What a full queue gives up; who comes back late mostly wants the latest. Never a message in flight. (one
    # of oldest, newest)
    #queueDropPolicy: oldest
    # Keeps QoS 0 messages for a session without connection too.
    #queueQos0: false
    # Connections of the tenant at a time, on all nodes together; the default is a cluster's whole capacity.
    # (an integer from 0 to 10000000)
    #connectionsMax: 1000000
    # Topics with a retained message. (an integer from 0 to 100000000)
    #retainTopicsMax: 2000000
    # Bytes of all retained messages, topics included. (bytes from 0 to 1024GiB)
    #retainBytesMax: 1GiB
    # Queues of sessions that one message may go to; above, it goes to nobody and its publisher is told
    # (0x97), or with QoS 0 just to no queue; 0 = any number. (an integer from 0 to 10000000)
    #queueFanoutMax: 0
    # The same by bytes: the payload times the queues; 0 = any number. (bytes from 0 to 1024GiB)
    #queueFanoutBytesMax: 0
    # Shared groups that one message may go to; above, as with queues; 0 = any number. (an integer from 0 to
    # 1000000)
    #groupFanoutMax: 0
    # Persistent sessions in one shared group, whose list is written with each message; 0 = any number. (an
    # integer from 0 to 100000)
    #groupMembersMax: 1000
    # How long a client in an ordered group ($oshare) may acknowledge nothing of what it has; then others get
    # that, and what its publishers send, until it acknowledges something; 0 = any time. (an integer from 0 to
    # 86400 seconds)
    #groupSilenceSecondsMax: 60
    # Who of a shared group gets a message: clients on its publisher's node as long as they have room, the
    # shortest way (local), or those of all nodes alike (even). (one of local, even)
    #groupStrategy: local
    # When a publisher of QoS 1 or 2 is answered: when its message is on the disks of a majority
    # (quorum-sync), when a majority has it in memory, so that it outlives one node and no power cut
    # (quorum-mem), or as soon as it is handed over (none). (one of quorum-sync, quorum-mem, none)
    #durability: quorum-sync
    # Bytes held in memory for clients: not sent yet, or not handled yet; 0 = no limit. (bytes from 0 to
    # 1048576GiB)
    #sessionMemoryBytesMax: 0
    # Sessions that outlive their connection; 0 = no limit. (an integer from 0 to 1000000000)
    #persistentSessionsMax: 0
    # Bytes waiting for persistent sessions; 0 = no limit. (bytes from 0 to 1048576GiB)
    #persistentSessionBytesMax: 0
    # Subscriptions that end with their connection; 0 = no limit. (an integer from 0 to 1000000000)
    #transientSubscriptionsMax: 0
    # Subscriptions of persistent sessions; 0 = no limit. (an integer from 0 to 1000000000)
    #persistentSubscriptionsMax: 0
    # Members of shared subscriptions; 0 = no limit. (an integer from 0 to 1000000000)
    #sharedSubscriptionsMax: 0
    # CONNECTs accepted; 0 = no limit. (an integer from 0 to 1000000000 per second)
    #connectsPerSecondMax: 0
    # Bytes taken from clients, which are read more slowly above it; 0 = no limit. (bytes per second from 0 to
    # 1024GiB)
    #inboundBytesPerSecondMax: 0
    # Messages taken from clients, which are read more slowly above it; 0 = no limit. (an integer from 0 to
    # 1000000000 per second)
    #inboundMessagesPerSecondMax: 0
    # Filters subscribed to by transient sessions; 0 = no limit. (an integer from 0 to 1000000000 per second)
    #transientSubscribesPerSecondMax: 0
    # Filters subscribed to by persistent sessions; 0 = no limit. (an integer from 0 to 1000000000 per second)
    #persistentSubscribesPerSecondMax: 0
    # Filters given up by transient sessions; above it they wait; 0 = no limit. (an integer from 0 to
    # 1000000000 per second)
    #transientUnsubscribesPerSecondMax: 0
    # Filters given up by persistent sessions; above it they wait; 0 = no limit. (an integer from 0 to
    # 1000000000 per second)
    #persistentUnsubscribesPerSecondMax: 0
    # Bytes sent on to transient subscribers; the rest is dropped; 0 = no limit. (bytes per second from 0 to
    # 1024GiB)
    #transientFanoutBytesPerSecondMax: 0
    # Bytes put into queues of sessions; above it publishers wait; 0 = no limit. (bytes per second from 0 to
    # 1024GiB)
    #persistentFanoutBytesPerSecondMax: 0
    # Retained messages set; above it publishers wait; 0 = no limit. (an integer from 0 to 1000000000 per
    # second)
    #retainSetsPerSecondMax: 0
    # Bytes of retained messages set; above it publishers wait; 0 = no limit. (bytes per second from 0 to
    # 1024GiB)
    #retainSetBytesPerSecondMax: 0
    # Retained messages sent to new subscribers; above it they wait; 0 = no limit. (an integer from 0 to
    # 1000000000 per second)
    #retainMatchesPerSecondMax: 0
    # Bytes of retained messages sent to new subscribers; above it they wait; 0 = no limit. (bytes per second
    # from 0 to 1024GiB)
    #retainMatchBytesPerSecondMax: 0

# What the process tells, on standard output.
log:
  # The least important lines that are still written. (one of error, warn, info, debug)
  #level: info
  # Lines for people or for machines. (one of pretty, json)
  #format: pretty
