node:
  name: ''
  preset: none
  zone: ''
  maxPeers: 5
  dataDir: ''
  listen: 127.0.0.1
  ports:
    rest: 0
    peer: 0
    storage: 0
    overlay: 0
  group:
    name: ''
    pinned: auto
    migration: false
    voronoiGrouping: false
  storage:
    replicationFactor: 3
    storageMode: fast
    conditionalMode: safe
    retrievalMode: fast
    durability: always
    maxObjectBytes: 4MiB
    cacheBytes: 32MiB
    cachePercent: 10
    searchCacheBytes: 256MiB
    minFreeBytes: 64MiB
  networkHostnames:
    peerServer: ''
    peerStorageServer: ''
    overlayHostname: ''
    superPeerServer: ''
    groupStorageServer: ''
  world:
    kind: plane
    height: 10.0
    width: 10.0
    minX: 0.0
    minY: 0.0
  position:
    x: 5.0
    y: 5.0
network:
  name: nomad
  balance: positions
  balanceAfter: 15s
  balanceObjects: 5000
  balanceOperations: 500
  hintBytes: 36MiB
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
  requireInit: false
group:
  voters: 5
  maxRoundTrip: 1s
  removeAfter: 300s
  quorumLossGrace: 300s
  migrationCooldown: 60s
spatial:
  margin: 0.1
  settleAfter: 5s
  settleRate: 200
  tick: 50ms
  persistEvery: 5s
  watchActors: 1
triggers:
  webhookHosts: []
trackers:
  osmand: false
  owntracks: false
  prefix: 'device:'
  maxAccuracy: 0
  attributes: ''
overlay:
  mode: full
  deferReports: false
  inlineBytes: 64KiB
  maxBytes: 256MiB
  diskPercent: 25
  bandwidth: 1MiB
clock:
  maxSkew: 2s
  maxDeviceSkew: 0s
log:
  level: info
  format: auto
rest:
  cors:
    origins: []
  publicUrl: ''
  trustedProxies: []
console:
  tileUrl: ''
  tileCredit: ''
security:
  mode: auto
  networkKey: ''
  authority: ''
  certificate: ''
  key: ''
  certificateLifetime: 2592000s
  hostnames: []
  clients:
    tls: true
    certificate: ''
    key: ''
    requestCertificate: true
    alwaysRequestCertificate: false
  tokens:
    keys: []
    issuer: ''
    audience: ''
    roleClaim: roles
    subjectClaim: sub
    backdate: 0s
  roles: []
  rateLimit: 1000
limits:
  connections: 20000
  groupLinks: 256
  requests: 4096
  requestBytes: 256MiB
  requestTimeout: 10s
  headerTimeout: 10s
  bodyTimeout: 30s
  idleTimeout: 75s
  headerBytes: 16KiB
  pageSize: 1000
  lameDuck: 0s
  drain: 10s
  outboxEntries: 100000
  outboxBytes: 256MiB
  watches: 100000
  connectionWatches: 1000
  watchGroups: 64
  watchObjects: 250000
  watchBytes: 256KiB
  watchStall: 30s
  liveObjects: 250000
trace:
  records: 16384
debug:
  allowKill: false
  allowCapture: false
otlp:
  endpoint: ''
  sampleRatio: 1.0
