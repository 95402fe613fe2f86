# A super-peer and three peers, which list the super-peer, and also use multicast DNS. From the repository root:
#
#   deploy/build-image.sh
#   docker compose -f deploy/docker-compose.yml up
#   curl http://localhost:8080/nomad/v1/status                the super-peer; the peers are on 8081, 8082 and 8083
#   docker compose -f deploy/docker-compose.yml down -v       stops them and deletes their data
#
# NOMAD_WORLD=earth and NOMAD_PRESET=production belong in deploy/.env. The first start fixes the world. For production, run
# `docker compose -f deploy/docker-compose.yml exec super-peer nomad init` once.
#
# These nodes are open: whoever reaches a published port has full access. So the ports are published on 127.0.0.1.
# For other machines, add docker-compose.secure.yml, and set NOMAD_ADDRESS=0.0.0.0.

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
    SECURITY_MODE: open
    BOOTSTRAP_PEERS: super-peer:4001

services:
  super-peer:
    <<: *node
    build:
      context: ..
      dockerfile: deploy/Dockerfile
    command: [start, --type, super-peer]
    ports: ["${NOMAD_ADDRESS:-127.0.0.1}:8080:8080", "${NOMAD_ADDRESS:-127.0.0.1}:6735:6735"]
    volumes: ["super-peer:/var/lib/nomad"]
  peer-1:
    <<: *node
    ports: ["${NOMAD_ADDRESS:-127.0.0.1}:8081:8080", "${NOMAD_ADDRESS:-127.0.0.1}:6736:6735"]
    volumes: ["peer-1:/var/lib/nomad"]
  peer-2:
    <<: *node
    ports: ["${NOMAD_ADDRESS:-127.0.0.1}:8082:8080", "${NOMAD_ADDRESS:-127.0.0.1}:6737:6735"]
    volumes: ["peer-2:/var/lib/nomad"]
  peer-3:
    <<: *node
    ports: ["${NOMAD_ADDRESS:-127.0.0.1}:8083:8080", "${NOMAD_ADDRESS:-127.0.0.1}:6738:6735"]
    volumes: ["peer-3:/var/lib/nomad"]

volumes:
  super-peer:
  peer-1:
  peer-2:
  peer-3:
