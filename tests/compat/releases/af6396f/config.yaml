node:
  maxPeers: 5
  dataDir: ''
  listen: 127.0.0.1
  ports:
    rest: 0
    peer: 0
    storage: 0
    overlay: 0
  group:
    migration: false
    voronoiGrouping: false
  storage:
    replicationFactor: 3
    storageMode: fast
    retrievalMode: fast
    durability: always
    maxObjectBytes: 4MiB
    cacheBytes: 32MiB
    minFreeBytes: 64MiB
  networkHostnames:
    peerServer: ''
    peerStorageServer: ''
    overlayHostname: ''
    superPeerServer: ''
    groupStorageServer: ''
  world:
    height: 10.0
    width: 10.0
  position:
    x: 5.0
    y: 5.0
network:
  name: nomad
schedule:
  healthCheck: 20s
  dhtBootstrap: 500s
  dbCleanup: 60s
  ledgerCleanup: 60s
  repair: 6000s
  updatePosition: 10s
bootstrap:
  discoveryWindow: 5s
  electionTimeout: 10s
  provisionalPollInterval: 30s
  peers: []
  dns: []
  mdns: true
group:
  voters: 5
  removeAfter: 300s
  quorumLossGrace: 300s
log:
  level: info
  format: auto
limits:
  connections: 20000
  requests: 4096
  requestBytes: 256MiB
  requestTimeout: 10s
  headerTimeout: 10s
  bodyTimeout: 30s
  idleTimeout: 75s
  headerBytes: 16KiB
  pageSize: 1000
  drain: 10s
  outboxEntries: 100000
  outboxBytes: 256MiB
trace:
  records: 16384
debug:
  allowKill: false
otlp:
  endpoint: ''
  sampleRatio: 1.0
