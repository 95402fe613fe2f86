# Override for two groups of three in one network: adds two nodes, and each super-peer leads a group.
#
#   docker compose -f deploy/docker-compose.yml -f deploy/docker-compose.two-groups.yml up
#   curl http://localhost:8080/nomad/v1/groups

x-of-three: &of-three
  environment:
    NODE_MAXPEERS: "3"

x-node: &node
  <<: *of-three
  image: nomad
  pull_policy: never
  restart: unless-stopped
  stop_grace_period: 30s
  read_only: true
  cap_drop: [ALL]
  security_opt: [no-new-privileges]

services:
  super-peer: *of-three
  peer-1: *of-three
  peer-2: *of-three
  peer-3: *of-three
  super-peer-2:
    <<: *node
    command: [start, --type, super-peer]
    ports: ["8084:8080", "6739:6735"]
    volumes: ["super-peer-2:/var/lib/nomad"]
  peer-4:
    <<: *node
    ports: ["8085:8080", "6740:6735"]
    volumes: ["peer-4:/var/lib/nomad"]

volumes:
  super-peer-2:
  peer-4:
