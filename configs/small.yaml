# A node for a machine with little memory.

node:
  storage:
    maxObjectBytes: 256KiB
    cacheBytes: 4MiB
    searchCacheBytes: 8MiB
    minFreeBytes: 16MiB

limits:
  connections: 500
  requests: 128
  requestBytes: 8MiB
  pageSize: 100
  outboxEntries: 10000
  outboxBytes: 16MiB

trace:
  records: 1024
