# Do not use this file for a new cluster. `flockmq init` and `flockmq invite` write each host's configuration, with
# TLS, stored users and roles: see docs/deployment.md#three-hosts and add-host.sh.
#
# This is /etc/flockmq/flockmq.yml of the clusters that were installed with a users file, as releases up to 0.5.0 described.
# Their logins come from `flockmq passwd`, and not from `flockmq users`.
# Secrets come from the environment (/etc/flockmq/secrets.env). Omitted keys have their defaults.
node:
  data: /var/lib/flockmq
  # If the hosts are in different racks or zones, set this on each host, for example with FLOCKMQ_NODE_ZONE in secrets.env.
  #zone: rack-1
cluster:
  name: production
  # Listen for other nodes on all addresses. If a host has several, set cluster.advertise to the one that they can reach.
  host: 0.0.0.0
  seeds: [ alpha.example.net:7946, beta.example.net:7946, gamma.example.net:7946 ]
  # The cluster first forms when three nodes see each other. Leave this at 3 when you add nodes.
  expect: 3
mqtt:
  listeners:
    # Passwords travel in clear text on this listener. On an untrusted network, disable it with `enabled: false`.
    tcp:
      host: 0.0.0.0
    ws:
      enabled: false
    # Uncomment this listener once you have certificates. Changed files are reloaded without a restart.
    #tls:
    #  type: tls
    #  host: 0.0.0.0
    #  port: 8883
    #  tls:
    #    cert: /etc/flockmq/server.pem
    #    key: /etc/flockmq/server-key.pem
api:
  # Listen on all addresses for monitoring. /healthz and /readyz need no token; /metrics and /api/v1 need api.token.
  host: 0.0.0.0
plugins:
  auth: file
  authFile:
    # Create this file with `flockmq passwd` and copy it to each host. conf/users.example.yml shows how to add an ACL.
    path: /etc/flockmq/users.yml
log:
  format: json
