# FlockMQ, three-node cluster. Use the same file on each node, and list your machines under cluster.seeds.
# Give all nodes the same secret in FLOCKMQ_CLUSTER_SECRET: a node does not start without one.
# The commented keys show their defaults: uncomment a line to change it.
# `flockmq config example --cluster` prints every key. Validate your copy with `flockmq config check -c FILE`.
#
# Values may refer to the environment: ${NAME} or ${NAME:-default}.
# The environment (FLOCKMQ_API_PORT=8091) overrides this file, and --set api.port=8091 overrides both.

cluster:
  # Address to listen on for other nodes: gossip on port 7946 (UDP and TCP), and RPC on port 7947.
  host: 0.0.0.0
  # Nodes to join through.
  seeds: [ node-1:7946, node-2:7946, node-3:7946 ]
  # Number of nodes that bootstrap a new cluster together, once they all see each other.
  expect: 3

node:
  #data: ./data
  # Number of processes that serve MQTT clients; auto is up to one per core.
  #workers: 1

mqtt:
  listeners:
    tcp:
      # A non-loopback address, such as 0.0.0.0, requires plugins.auth.
      #host: 127.0.0.1
      #port: 1883

# The HTTP API.
api:
  # A non-loopback address requires api.token.
  #host: 127.0.0.1
  #port: 8091

plugins:
  # With none, every client may do everything. With builtin, clients log in as the users of `flockmq users add`.
  #auth: none

# The settings of each tenant. Other tenants inherit those of `default`.
tenants:
  default:
    #maximumQos: 2
    #retainEnabled: true

log:
  #level: info
