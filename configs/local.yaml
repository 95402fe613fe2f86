# A loopback-only node on the well-known ports, for the commands in docs/use/quickstart.md.

node:
  ports:
    rest: 8080
    peer: 6731
    storage: 6735
