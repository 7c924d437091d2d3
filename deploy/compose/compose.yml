# Three nodes behind HAProxy on one machine. They run the files that `flockmq init` has written into the volume
# flockmq-config. docs/operations/docker.md has the steps, and the variables that you can set in a file named .env.
name: flockmq-cluster

x-node: &node
  image: ${BROKER_IMAGE:-flockmq}
  environment:
    FLOCKMQ_CONFIG: /etc/flockmq/flockmq.yml
    FLOCKMQ_CLUSTER_SEEDS: node-1:7946,node-2:7946,node-3:7946
    FLOCKMQ_CLUSTER_EXPECT: "3"
    # HAProxy sends each client's address in a PROXY protocol header, before the TLS handshake.
    FLOCKMQ_MQTT_LISTENERS_TLS_PROXY_PROTOCOL: required
    FLOCKMQ_NODE_AWAIT_RESTORE: ${AWAIT_RESTORE:-false}
  # A node sizes its heap and its caches by this limit. Without one, each would plan for the whole machine.
  mem_limit: ${NODE_MEMORY:-1g}
  restart: unless-stopped
  init: true
  # Must exceed node.stopSecondsMax, so that the node can move its leaders and clients before it is killed.
  stop_grace_period: 20s
  read_only: true
  # Commands such as `restore -` and `check` write temporary files.
  tmpfs: [ /tmp ]
  cap_drop: [ ALL ]
  security_opt: [ "no-new-privileges:true" ]
  ulimits:
    nofile: 200000
  # Unlike Docker's default driver, this one rotates its files.
  logging: { driver: local }

services:
  node-1:
    <<: *node
    hostname: node-1
    volumes: [ "node-1:/var/lib/flockmq", "flockmq-config:/etc/flockmq:ro", "flockmq-backups:/var/backups/flockmq" ]
  node-2:
    <<: *node
    hostname: node-2
    volumes: [ "node-2:/var/lib/flockmq", "flockmq-config:/etc/flockmq:ro", "flockmq-backups:/var/backups/flockmq" ]
  node-3:
    <<: *node
    hostname: node-3
    volumes: [ "node-3:/var/lib/flockmq", "flockmq-config:/etc/flockmq:ro", "flockmq-backups:/var/backups/flockmq" ]

  haproxy:
    image: haproxy:2.8
    restart: unless-stopped
    depends_on: [ node-1, node-2, node-3 ]
    # After a change to this file, run `docker compose restart haproxy`.
    volumes: [ "./haproxy.cfg:/usr/local/etc/haproxy/haproxy.cfg:ro" ]
    ulimits:
      nofile: 300000
    logging: { driver: local }
    # MQTT is open to other machines. The console and the HTTP API are open only to this one.
    ports: [ "8883:8883", "127.0.0.1:8091:8091" ]

volumes:
  # Each node stores a copy of every stream. For one stream that holds 10 GiB, the machine needs 75 GiB of free space.
  node-1:
  node-2:
  node-3:
  # These are external so that `docker compose down --volumes` deletes neither the CA's key nor the backups.
  flockmq-config: { external: true }
  flockmq-backups: { external: true }
