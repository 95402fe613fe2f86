# The node of nomad-store.service. To check a change: nomad-store config check --config /etc/nomad-store/config.yaml

node:
  dataDir: /var/lib/nomad-store
  # Beyond loopback, the node needs a network key.
  listen: 127.0.0.1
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
