# A network that scales by a number. Every three nodes form a group, and the objects spread over the groups.
# From the repository root:
#
#   deploy/build-image.sh
#   docker compose -f deploy/docker-compose.scale.yml up -d                    one group
#   echo NOMAD_NODES=8 > deploy/.env                                           the nodes beside `entry`
#   docker compose -f deploy/docker-compose.scale.yml up -d                    three groups
#   docker compose -f deploy/docker-compose.scale.yml exec entry nomad balance
#   docker compose -f deploy/docker-compose.scale.yml down                     stops them and retains their data
#   docker compose -f deploy/docker-compose.scale.yml down -v                  deletes their data too
#
# `up -d --scale node=8` works too, but the next `up` without the flag stops six nodes. Their objects are then
# unavailable until you scale up again. Before you scale down for good, run `nomad leave` in the containers
# with the highest data directories: see "Scaling with Compose" in docs/operation/deployment.md.
# These nodes are open, so the ports are published only on 127.0.0.1.

name: nomad-scale

x-node: &node
  image: nomad
  pull_policy: never
  restart: unless-stopped
  # Must exceed limits.lameDuck plus twice limits.drain.
  stop_grace_period: 30s
  read_only: true
  cap_drop: [ALL]
  security_opt: [no-new-privileges]
  environment: &environment
    NODE_PRESET: ${NOMAD_PRESET:-none}
    NODE_WORLD_KIND: ${NOMAD_WORLD:-plane}
    SECURITY_MODE: open
    NODE_MAXPEERS: "3"
    NETWORK_BALANCE: all
    BOOTSTRAP_DNS: entry,node

services:
  entry:
    <<: *node
    ports: ["127.0.0.1:8080:8080", "127.0.0.1:6735:6735"]
    volumes: ["entry:/var/lib/nomad"]
  node:
    <<: *node
    deploy:
      replicas: ${NOMAD_NODES:-2}
    # Compose has no named volume for each replica. So they share one, and each locks the first free
    # nomad-data/node-N in it.
    volumes: ["nodes:/var/lib/nomad"]
    working_dir: /var/lib/nomad
    environment:
      <<: *environment
      NODE_DATADIR: ""

volumes:
  entry:
  nodes:
