# A network that scales by a number. Every three nodes form a group, and the objects spread over the groups.
# From the repository root:
#
#   deploy/build-image.sh
#   docker compose -f deploy/docker-compose.scale.yml up -d                    one group
#   docker compose -f deploy/docker-compose.scale.yml up -d --scale node=8     three groups
#   docker compose -f deploy/docker-compose.scale.yml exec entry nomad balance
#
# Before you scale down, run `nomad leave` in each container that is to go.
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
  environment:
    NODE_MAXPEERS: "3"
    NETWORK_BALANCE: all
    BOOTSTRAP_DNS: entry,node
  # A volume without a name, so that each container has its own.
  volumes: [/var/lib/nomad]

services:
  entry:
    <<: *node
    ports: ["127.0.0.1:8080:8080", "127.0.0.1:6735:6735"]
  node:
    <<: *node
    deploy: {replicas: 2}
