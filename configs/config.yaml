# The file that `nomad start` reads unless it is given another. It lists every key with its default, commented out.
# To set a key, remove the `# ` before it.
#
# Any key can also be set by an environment variable: its path in upper case, with underscores and no prefix, such as
# NODE_STORAGE_REPLICATIONFACTOR=5. Precedence: defaults < file < environment < flags. `nomad config check` prints the
# effective configuration and the origin of each value. Keys marked (*) have no effect in this version.

node:
  # preset: none                # production = only `nomad init` starts the network, and group.removeAfter is 24h
  # name: ""                    # display name, shown next to the node's id
  # zone: ""                    # failure domain; a group spreads its replicas and voters over its zones
  # maxPeers: 5                 # maximum members of a group
  # dataDir: ""                 # empty = the first nomad-data/node-N that no running process has locked
  # listen: 127.0.0.1           # address that all listeners bind; 0.0.0.0 = all IPv4 interfaces
  ports:                        # 0 = a random free port
    # rest: 0
    # peer: 0
    # storage: 0
    # overlay: 0
  group:
    # name: ""                  # label: nodes with the same one form a group, and join no other
    # pinned: auto              # whether balancing leaves the group alone: true | false | auto (= if it has a position)
    # migration: false          # migrate the node to the group whose cell contains its position
    # voronoiGrouping: false    # join the nearest group even from the middle of the world
  storage:
    # replicationFactor: 3      # replicas per object in its group
    # storageMode: safe         # default write mode: fast | safe
    # conditionalMode: safe     # default mode of a write with a condition: safe | default (= storageMode)
    # retrievalMode: safe       # default mode of a read by id: fast | safe | parallel
    # queryMode: fast           # default mode of a query by position; default: a retrievalMode that is set
    # durability: always        # always | interval:100ms (a power failure can lose what was written in the interval)
    # maxObjectBytes: 4MiB
    # cacheBytes: 32MiB
    # cachePercent: 10          # or this much of the memory, if that is more and cacheBytes is unchanged
    # searchCacheBytes: 256MiB  # values and shapes for filters and intersects; only what queries use
    # minFreeBytes: 64MiB       # below this much free disk space, the only writes accepted are deletions; none are
                                # accepted below 2MiB plus unflushed data (at most 32MiB), regardless of this key
  networkHostnames:             # advertised host or host:port; empty = the bound address
    # peerServer: ""
    # peerStorageServer: ""     # (*)
    # overlayHostname: ""
    # superPeerServer: ""
    # groupStorageServer: ""
  world:
    # kind: plane               # or earth: x is the longitude (lon), y the latitude (lat), distances are metres
    # height: 10.0              # these four apply to a plane
    # width: 10.0
    # minX: 0.0
    # minY: 0.0
  position:                     # must be inside the world; default: its centre
    # x: 5.0
    # y: 5.0
  # randomPosition: false       # random instead of the centre; default: true with migration or voronoiGrouping and no position

network:
  # name: nomad
  # balance: positions          # which objects a new network spreads over its groups: off | positions | all
  # balanceAfter: 15s           # how long the load must be uneven before a new plan is made
  # balanceObjects: 5000        # nothing is planned until a group has this many objects,
  # balanceOperations: 500      # or this many writes and moves per second
  # hintBytes: 36MiB            # most memory for the homes of other groups' objects

schedule:
  # healthCheck: 20s
  # dhtBootstrap: 500s
  # dbCleanup: 60s              # removes expired objects and reclaims the space of deleted ones
  # purge: 1d                   # after an erasure of history, each node rewrites its store within this time
  # ledgerCleanup: 60s          # longest pause between counts of the group's objects
  # repair: 6000s               # anti-entropy: comparison of this node's replicas with the other members'
  # updatePosition: 10s         # how often a node checks which cell it is in

bootstrap:
  # discoveryWindow: 5s
  # electionTimeout: 10s
  # provisionalPollInterval: 30s
  # peers: []                   # /ip4/10.0.0.1/tcp/4001 or host:4001
  # dns: []                     # host or host:port; the default port is 4001
  # mdns: true
  # requireInit: false          # a new node that reaches no group waits for `nomad init`; default: true if
                                # group.quorumLossGrace is set to never

group:
  # voters: 5
  # maxRoundTrip: 1s            # longest round trip between two members; at most 2s
  # removeAfter: 5m
  # quorumLossGrace: never      # or 1s to 30d, after which a minority continues by itself and can lose safe writes
  # migrationCooldown: 60s      # minimum time in a group before a node may migrate to the group of its cell

spatial:                        # migration and rebalancing by position, watches and live moves
  # margin: 0.1                 # how much nearer another group's site must be, as a fraction of the distance
  # settleAfter: 5s             # rebalancing delay: how long an object must be in another group's cell
  # settleRate: 200             # rebalancing rate, in objects per second per node
  # tick: 50ms                  # interval at which watches get their events and replicas get live moves
  # persistEvery: 5s            # interval at which an object that keeps moving in mode live is persisted
  # watchActors: 1              # actors that serve watches; each uses at most one core

triggers:
  # webhookHosts: []            # hosts to which this node sends webhooks: host or host:port

trackers:                       # endpoints for phones, under /nomad/v1/trackers/
  # osmand: false               # OsmAnd, Traccar Client, GPSLogger, Overland and a Traccar server
  # owntracks: false
  # prefix: "device:"           # precedes a device's name in the id of its object
  # maxAccuracy: 100            # metres; a worse fix moves nothing. 0 = no limit
  # attributes: attributes      # the field of the value that stores a report's attributes, such as alarm

overlay:                        # publication of objects to nodes of other groups, once there are any
  # mode: full                  # full | pointer | off
  # deferReports: false         # publish the patches of reports within 30 s, as positions, instead of 1 s
  # inlineBytes: 64KiB          # largest value that is published within a batch
  # maxBytes: 256MiB            # stored on this node for other groups
  # diskPercent: 25             # or this much of the free disk, if that is more and maxBytes is unchanged
  # bandwidth: 1MiB             # sent per second for publication and handoff

clock:
  # maxSkew: 2s                 # maximum skew between this node's clock and its group's
  # maxDeviceSkew: 0s           # how far a recordedAt may be ahead, if more than maxSkew; at most 5m

log:
  # level: info                 # off | error | warn | info | debug | trace, and target=level: info,nomad=debug
  # format: auto                # auto | json | text; auto = text on a terminal, JSON lines elsewhere

rest:
  cors:
    # origins: []               # origins that may call this node from a browser: https://game.example
  # publicUrl: ""               # behind a proxy: https://example.org:8443/geo
  # trustedProxies: []          # addresses or networks whose X-Forwarded-For, -Host and -Proto count

console:
  # tileUrl: ""                 # raster tiles under a map of the Earth: https://tiles.example/{z}/{x}/{y}.png
  # tileCredit: ""              # the credit that the map shows for them

security:                       # files are PEM, and are reloaded when they change
  # mode: auto                  # auto | open | permissive | enforced; auto = enforced with a key or certificate, else
                                # open, which beyond loopback must be set
  # networkKey: ""              # the file from `nomad network init`, or its text; the node issues its own certificate
  # authority: ""               # certificates of the trusted authorities, in addition to the network key's
  # certificate: ""             # the node's certificate, instead of networkKey; needs key and authority
  # key: ""
  # certificateLifetime: 30d    # of the certificate that the node issues to itself; renewed after half of it
  # hostnames: []               # further names and addresses in that certificate
  clients:
    # tls: true                 # false behind a proxy that terminates TLS
    # certificate: ""           # shown to clients instead of the node's
    # key: ""
    # requestCertificate: true  # ask clients for an optional certificate
    # alwaysRequestCertificate: false  # ask a browser's WebSocket too
  tokens:                       # of an identity provider; those of `nomad token create` need no setting
    # keys: []                  # files with its public keys, PEM or JWKS
    # issuer: ""
    # audience: ""
    # roleClaim: roles
    # subjectClaim: sub
    # backdate: 0s              # 5m for Entra ID, whose `iat` lies that far back
  # roles: []                   # such as "player=move:player:{sub} read:player:* read:item:*"
  # rateLimit: 1000             # operations per second for each principal on this node; 0 = no limit

limits:
  # connections: 20000          # of all clients together
  # groupLinks: 256             # to nodes of other groups
  # requests: 4096              # in flight
  # requestBytes: 256MiB        # held by the requests in flight
  # requestTimeout: 10s
  # headerTimeout: 10s
  # bodyTimeout: 30s
  # idleTimeout: 75s
  # headerBytes: 16KiB
  # pageSize: 1000              # items per page of a listing
  # lameDuck: 2s                # how long a stopping node continues to serve while it reports not ready; default:
                                # 0s if node.listen is a loopback address, otherwise 2s
  # drain: 10s                  # how long a stop waits for the requests in flight
  # outboxEntries: 100000       # fast writes waiting to be replicated
  # outboxBytes: 256MiB         # total size of those writes
  # watches: 100000             # on this node
  # connectionWatches: 1000     # on one gRPC stream or WebSocket
  # watchGroups: 64             # groups that one watch follows
  # watchObjects: 250000        # objects that this node's watches cover
  # watchBytes: 256KiB          # events for one stream in one tick
  # watchStall: 30s             # how long a client may leave its events unread
  # liveObjects: 250000         # objects that this node moves in mode live at a time

trace:
  # records: 16384              # capacity of the trace ring, in handled messages

debug:
  # allowKill: false            # let a client kill an actor, to see supervision work
  # allowCapture: false         # let a client capture the content of the next messages

otlp:
  # endpoint: ""                # such as http://127.0.0.1:4317; empty = no export
  # sampleRatio: 1.0
