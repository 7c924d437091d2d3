# Three nodes behind haproxy on one machine: README.md beside this file has the steps.
name: flockmq

x-node: &node
  image: flockmq
  build:
    context: ../..
    dockerfile: deploy/docker/Dockerfile
  command: [ start, -c, /etc/flockmq/flockmq.yml ]
  restart: unless-stopped
  init: true
  # Longer than node.stopSecondsMax: leaders and clients move away before the process ends.
  stop_grace_period: 20s
  read_only: true
  cap_drop: [ ALL ]
  security_opt: [ no-new-privileges:true ]
  ulimits:
    nofile: 200000

x-environment: &environment
  # One secret for gossip and links, one token for the HTTP side; `.env` beside this file is read by compose.
  FLOCKMQ_CLUSTER_SECRET: ${FLOCKMQ_CLUSTER_SECRET:?set it in .env, see README.md}
  FLOCKMQ_API_TOKEN: ${FLOCKMQ_API_TOKEN:?set it in .env, see README.md}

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

volumes:
  node-1:
  node-2:
  node-3:
