# A super-peer and three peers, which discover each other by multicast DNS. From the repository root:
#
#   deploy/build-image.sh
#   docker compose -f deploy/docker-compose.yml up
#   curl http://localhost:8080/nomad/v1/status                the super-peer; the peers are on 8081, 8082 and 8083
#   docker compose -f deploy/docker-compose.yml down -v       stops them and deletes their data
#
# NOMAD_WORLD=earth and NOMAD_PRESET=production belong in deploy/.env. The first start fixes the world. For production, run
# `docker compose -f deploy/docker-compose.yml exec super-peer nomad init` once.
#
# These nodes are open: whoever reaches a published port has full access. On a machine that others can reach,
# add docker-compose.secure.yml, or prefix the ports with 127.0.0.1:.

name: nomad

x-node: &node
  image: nomad
  # Only the super-peer builds the image: concurrent builds of one tag can collide.
  pull_policy: never
  restart: unless-stopped
  # Must exceed limits.lameDuck plus twice limits.drain.
  stop_grace_period: 30s
  read_only: true
  cap_drop: [ALL]
  security_opt: [no-new-privileges]
  environment:
    NODE_PRESET: ${NOMAD_PRESET:-none}
    NODE_WORLD_KIND: ${NOMAD_WORLD:-plane}

services:
  super-peer:
    <<: *node
    build:
      context: ..
      dockerfile: deploy/Dockerfile
    command: [start, --type, super-peer]
    ports: ["8080:8080", "6735:6735", "6731:6731"]
    volumes: ["super-peer:/var/lib/nomad"]
  peer-1:
    <<: *node
    ports: ["8081:8080", "6736:6735"]
    volumes: ["peer-1:/var/lib/nomad"]
  peer-2:
    <<: *node
    ports: ["8082:8080", "6737:6735"]
    volumes: ["peer-2:/var/lib/nomad"]
  peer-3:
    <<: *node
    ports: ["8083:8080", "6738:6735"]
    volumes: ["peer-3:/var/lib/nomad"]

volumes:
  super-peer:
  peer-1:
  peer-2:
  peer-3:
