# FlockMQ, single node. The commented keys show their defaults: uncomment a line to change it.
# `flockmq config example` prints every key. Validate your copy with `flockmq config check -c FILE`.
# For a broker that other machines connect to, `flockmq init` writes a configuration with TLS and users.
#
# Values may refer to the environment: ${NAME} or ${NAME:-default}.
# The environment (FLOCKMQ_API_PORT=8091) overrides this file, and --set api.port=8091 overrides both.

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
