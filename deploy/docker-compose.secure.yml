# Override for a secure network: TLS between all parties, and tokens for clients. From the repository root:
#
#   nomad network init secrets && chmod 644 secrets/network.key
#   docker compose -f deploy/docker-compose.yml -f deploy/docker-compose.secure.yml up
#   nomad status --url https://localhost:8080 --network-key secrets/network.key
#
# Compose mounts a secret with the owner and mode that it has on the host, and the nodes run as user 65532.
# So the file must be readable by all; its directory, of mode 700, protects it on the host.
#
# NOMAD_ADDRESS=0.0.0.0 publishes the ports to other machines. NOMAD_SECRETS names another directory.
# NOMAD_HOSTNAMES lists the names under which clients reach this
# machine, with commas between them; localhost always works.

x-secure: &secure
  environment:
    SECURITY_MODE: ${NOMAD_SECURITY_MODE:-enforced}
    SECURITY_NETWORKKEY: /run/secrets/network.key
    SECURITY_HOSTNAMES: super-peer,peer-1,peer-2,peer-3,${NOMAD_HOSTNAMES:-localhost}
    # For the health check, and for: docker exec CONTAINER nomad status
    NOMAD_URL: https://127.0.0.1:8080
  secrets: [network.key]

services:
  super-peer: *secure
  peer-1: *secure
  peer-2: *secure
  peer-3: *secure

secrets:
  network.key:
    file: ${NOMAD_SECRETS:-../secrets}/network.key
