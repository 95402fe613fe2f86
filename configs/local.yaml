# A loopback-only node on the well-known ports, so that the commands in the README work unchanged.

node:
  ports:
    rest: 8080
    peer: 6731
    storage: 6735
