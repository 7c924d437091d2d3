# The recipe of release 0.5.0 and earlier, with a users file and without TLS. It stays here for the installations that run it.
# For a new one, use deploy/compose. docs/docker.md describes both.
name: flockmq

x-node: &node
  image: flockmq
  build:
    context: ../..
    dockerfile: deploy/docker/Dockerfile
  command: [ start, -c, /etc/flockmq/flockmq.yml ]
  restart: unless-stopped
  init: true
  # Must exceed node.stopSecondsMax, so that the node can move its leaders and clients before it is killed.
  stop_grace_period: 20s
  read_only: true
  # Commands such as `restore -` and `check` write temporary files.
  tmpfs: [ /tmp ]
  cap_drop: [ ALL ]
  security_opt: [ no-new-privileges:true ]
  ulimits:
    nofile: 200000

x-environment: &environment
  # Compose reads the cluster secret and the API token from the file .env in this directory.
  FLOCKMQ_CLUSTER_SECRET: ${FLOCKMQ_CLUSTER_SECRET:?set it in .env, see docs/docker.md}
  FLOCKMQ_API_TOKEN: ${FLOCKMQ_API_TOKEN:?set it in .env, see docs/docker.md}

# The nodes mount this directory, not single files. `flockmq passwd` replaces users.yml, and a container with a
# single-file mount would keep the old file, including deleted users.
services:
  node-1:
    <<: *node
    environment: { <<: *environment, FLOCKMQ_NODE_NAME: node-1 }
    volumes: [ "node-1:/var/lib/flockmq", "./:/etc/flockmq:ro" ]
  node-2:
    <<: *node
    environment: { <<: *environment, FLOCKMQ_NODE_NAME: node-2 }
    volumes: [ "node-2:/var/lib/flockmq", "./:/etc/flockmq:ro" ]
  node-3:
    <<: *node
    environment: { <<: *environment, FLOCKMQ_NODE_NAME: node-3 }
    volumes: [ "node-3:/var/lib/flockmq", "./:/etc/flockmq:ro" ]

  haproxy:
    image: haproxy:2.8
    restart: unless-stopped
    depends_on: [ node-1, node-2, node-3 ]
    # A single file, so that haproxy cannot read .env and users.yml. After a change: docker compose restart haproxy
    volumes: [ "./haproxy.cfg:/usr/local/etc/haproxy/haproxy.cfg:ro" ]
    ulimits:
      nofile: 300000
    ports: [ "1883:1883", "8083:8083" ]

# Each node stores a copy of every stream. For one stream that holds 10 GiB, the machine needs 75 GiB of free space.
volumes:
  node-1:
  node-2:
  node-3:
