# What `nomad start` reads when it is given no other file. Every key stands here with its default, so this file changes
# nothing until a value is edited; a key that is left out keeps its default.
#
# Any key can also be set from the environment: the path with underscores, in upper case, no prefix, such as
# NODE_STORAGE_REPLICATIONFACTOR=5. Order: defaults < file < environment < flags. `nomad config check` prints what
# results, and where each value came from. Keys marked (*) have no effect in this version.

node:
  name: ""                      # what people call the node; shown beside its id
  maxPeers: 5                   # most members in a group
  dataDir: ""                   # empty = the first nomad-data/node-N that no running process holds
  listen: 127.0.0.1             # address that all listeners bind; 0.0.0.0 = all IPv4 interfaces
  ports:                        # 0 = a free one at random
    rest: 0
    peer: 0
    storage: 0
    overlay: 0
  group:
    migration: false            # the node moves to the group of the cell that it stands in
    voronoiGrouping: false      # join the group of the nearest super-peer
  storage:
    replicationFactor: 3        # replicas per object in its group
    storageMode: fast           # fast | safe: of a write that names none
    retrievalMode: fast         # fast | safe | parallel: of a read that names none
    durability: always          # always | interval:100ms (a crash can lose what was written in the interval)
    maxObjectBytes: 4MiB
    cacheBytes: 32MiB
    minFreeBytes: 64MiB         # with less free disk than this, of all writes only deletions are taken; with less than
                                # 2MiB and what is not yet in tables (at most 32MiB more), none, whatever stands here
  networkHostnames:             # host or host:port that others are told; empty = what is bound
    peerServer: ""
    peerStorageServer: ""       # (*)
    overlayHostname: ""
    superPeerServer: ""
    groupStorageServer: ""
  world:
    height: 10.0
    width: 10.0
  position:                     # inside the world; left out = its middle
    # x: 5.0
    # y: 5.0

network:
  name: nomad

schedule:
  healthCheck: 20s
  dhtBootstrap: 500s
  dbCleanup: 60s                # expired objects go from the disk, and the room that deleted ones took
  ledgerCleanup: 60s            # comparison of the ledger with the members
  repair: 6000s                 # comparison of this node's replicas with the other members'
  updatePosition: 10s           # how often a node looks whose cell it stands in

bootstrap:
  discoveryWindow: 5s
  electionTimeout: 10s
  provisionalPollInterval: 30s
  peers: []                     # /ip4/10.0.0.1/tcp/4001 or host:4001
  dns: []                       # host or host:port; 4001 where no port is given
  mdns: true

group:
  voters: 5
  removeAfter: 5m
  quorumLossGrace: 5m
  migrationCooldown: 60s        # how long a node stays in a group before it may move to that of its cell

spatial:                        # when nodes and objects go to the group of the cell that they stand in
  margin: 0.1                   # how much nearer its site has to be, as a part of the way
  settleAfter: 5s               # how long an object stands there first
  settleRate: 200               # objects per second and node

overlay:                        # what nodes keep of the objects of other groups, once there are any
  mode: full                    # full | pointer | off
  inlineBytes: 64KiB            # longest value that others get a copy of
  maxBytes: 256MiB              # kept here for other groups
  bandwidth: 1MiB               # sent to others to keep, per second

clock:
  maxSkew: 2s                   # how far this node's clock may be off those of its group

log:
  level: info                   # off | error | warn | info | debug | trace, and target=level: info,nomad=debug
  format: auto                  # auto | json | text; auto = text on a terminal, JSON lines elsewhere

rest:
  cors:
    origins: []                 # pages that may call this node: https://game.example

limits:
  connections: 20000            # of all clients
  groupLinks: 256               # to nodes of other groups
  requests: 4096                # in flight
  requestBytes: 256MiB          # held by the requests in flight
  requestTimeout: 10s
  headerTimeout: 10s
  bodyTimeout: 30s
  idleTimeout: 75s
  headerBytes: 16KiB
  pageSize: 1000                # items on one page of a listing
  # lameDuck: 2s                # how long a node that stops goes on serving, while it says that it is not ready; left out =
                                # 0s where node.listen is a loopback address, else 2s
  drain: 10s                    # how long a stop waits for the requests in flight
  outboxEntries: 100000         # fast writes that wait to be replicated
  outboxBytes: 256MiB           # bytes of these

trace:
  records: 16384                # handled messages that are remembered

debug:
  allowKill: false              # let a client kill an actor, to see supervision work
  allowCapture: false           # let a client capture what the next messages say

otlp:
  endpoint: ""                  # such as http://127.0.0.1:4317; empty = nowhere
  sampleRatio: 1.0
