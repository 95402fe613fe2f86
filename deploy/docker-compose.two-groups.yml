# Override for two groups of three in one network: adds two nodes. Each super-peer leads a group, whose cell is the
# western or the eastern half of the world.
#
#   docker compose -f deploy/docker-compose.yml -f deploy/docker-compose.two-groups.yml up
#   curl http://localhost:8080/nomad/v1/world

x-west: &west
  NODE_PRESET: ${NOMAD_PRESET:-none}
  NODE_WORLD_KIND: ${NOMAD_WORLD:-plane}
  BOOTSTRAP_PEERS: super-peer:4001
  NODE_MAXPEERS: "3"
  NODE_GROUP_VORONOIGROUPING: "true"
  NODE_POSITION_X: "2.5"
  NODE_POSITION_Y: "5"

x-east: &east
  <<: *west
  NODE_POSITION_X: "7.5"

# A peer joins the nearest group that it finds, so it searches for longer than a super-peer takes to found one.
x-peer: &peer
  BOOTSTRAP_DISCOVERYWINDOW: 12s

x-node: &node
  image: nomad
  pull_policy: never
  restart: unless-stopped
  stop_grace_period: 30s
  read_only: true
  cap_drop: [ALL]
  security_opt: [no-new-privileges]

services:
  super-peer:
    environment: *west
  peer-1:
    environment: {<<: [*west, *peer]}
  peer-2:
    environment: {<<: [*west, *peer]}
  super-peer-2:
    <<: *node
    command: [start, --type, super-peer]
    environment: {<<: *east, SECURITY_MODE: open}
    ports: ["${NOMAD_ADDRESS:-127.0.0.1}:8084:8080", "${NOMAD_ADDRESS:-127.0.0.1}:6739:6735"]
    volumes: ["super-peer-2:/var/lib/nomad"]
  peer-3:
    environment: {<<: [*east, *peer]}
  peer-4:
    <<: *node
    environment: {<<: [*east, *peer], SECURITY_MODE: open}
    ports: ["${NOMAD_ADDRESS:-127.0.0.1}:8085:8080", "${NOMAD_ADDRESS:-127.0.0.1}:6740:6735"]
    volumes: ["peer-4:/var/lib/nomad"]

volumes:
  super-peer-2:
  peer-4:
