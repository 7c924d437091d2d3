# The configuration of all three nodes behind HAProxy. Node names and secrets come from the environment in compose.yml.
# `flockmq config example` prints the other keys with their defaults.
cluster:
  host: 0.0.0.0
  seeds: [ node-1:7946, node-2:7946, node-3:7946 ]
  expect: 3
mqtt:
  listeners:
    tcp:
      host: 0.0.0.0
      # Only HAProxy reaches these ports. It sends each client's address in a PROXY protocol header.
      proxyProtocol: required
    ws:
      host: 0.0.0.0
      proxyProtocol: required
api:
  host: 0.0.0.0
  # If you add `tls`, also change the health checks in haproxy.cfg.
plugins:
  auth: file
  authFile:
    path: /etc/flockmq/users.yml
log:
  format: json
