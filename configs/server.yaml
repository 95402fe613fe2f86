# A node reachable from the network, on the ports of the shipped deployments. Set SECURITY_NETWORKKEY
# (docs/operation/security.md). Without it the node does not start, unless
# SECURITY_MODE=open gives full access to whoever reaches it.

node:
  dataDir: /var/lib/nomad
  listen: 0.0.0.0
  ports:
    rest: 8080
    peer: 6731
    storage: 6735
    overlay: 4001
  storage:
    cacheBytes: 256MiB
    minFreeBytes: 1GiB

log:
  format: json
