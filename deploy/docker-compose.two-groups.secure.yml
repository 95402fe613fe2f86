# Secures the two nodes that docker-compose.two-groups.yml adds. Without it they are open, and cannot join.
#
#   docker compose -f deploy/docker-compose.yml -f deploy/docker-compose.secure.yml \
#     -f deploy/docker-compose.two-groups.yml -f deploy/docker-compose.two-groups.secure.yml up

x-secure: &secure
  environment:
    SECURITY_MODE: ${NOMAD_SECURITY_MODE:-enforced}
    SECURITY_NETWORKKEY: /run/secrets/network.key
    SECURITY_HOSTNAMES: super-peer-2,peer-4,${NOMAD_HOSTNAMES:-localhost}
    NOMAD_URL: https://127.0.0.1:8080
  secrets: [network.key]

services:
  super-peer-2: *secure
  peer-4: *secure
