# Override for a network without multicast: the four nodes use static bootstrap addresses.
#
#   docker compose -f deploy/docker-compose.yml -f deploy/docker-compose.static.yml up

x-found-by-address: &found-by-address
  environment:
    BOOTSTRAP_MDNS: "false"
    BOOTSTRAP_PEERS: "super-peer:4001,peer-1:4001"

services:
  super-peer: *found-by-address
  peer-1: *found-by-address
  peer-2: *found-by-address
  peer-3: *found-by-address
