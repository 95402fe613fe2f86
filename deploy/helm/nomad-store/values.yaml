#   nomad network init secrets
#   kubectl create secret generic nomad-network --from-file=secrets/network.key
#   helm install nomad deploy/helm/nomad-store --set image=registry.example.org/nomad:1,world=earth,production=true,groupCount=1

# deploy/build-image.sh builds it.
image: nomad:latest

# plane or earth. Phones and maps need earth. The first start fixes it for good.
world: plane

# node.preset: production, which removes a dead member only after 24 hours.
production: false

# One StatefulSet each, named RELEASE-NAME. A group's cell is the part of the world that is nearest to its position.
# A position is [x, y], or on the Earth [longitude, latitude]. A group without one is balanced.
groups:
  - {name: west, replicas: 3, position: [2.5, 5]}
  - {name: east, replicas: 3, position: [7.5, 5]}

# Above 0, this many groups of groupSize pods replace the list above. They have no positions, and the load spreads over them.
# They are named g0, g1 and so on. Before you lower the number, remove the last groups as the manual describes.
groupCount: 0
groupSize: 3

# The most pods that a group can be scaled to. A group takes it when it is founded.
maxPeers: 16

# Configuration keys for all nodes, as environment variables with quoted values, such as TRACKERS_OSMAND: "true".
# SECURITY_HOSTNAMES adds to the names of the services and pods; any other replaces what the chart sets.
env: {}

# The Secret with network.key. With "" the network is open: any pod of the namespace has full access.
networkKeySecret: nomad-network

# A ConfigMap of PEM files with the authorities that HTTPS webhooks may have, besides the public ones.
authoritiesConfigMap: ""

# Of the service RELEASE-client. With None, the live moves of a subject may reach several nodes, and miss events.
sessionAffinity: ClientIP

# With a host, an Ingress leads to the REST port, and the nodes get rest.publicUrl.
ingress:
  host: ""
  # Such as /geo. The controller need not remove it.
  path: ""
  className: ""
  # The Secret with the host's certificate. Without one, the URL has http.
  tlsSecret: ""
  # The namespace of the controller, whose pods the NetworkPolicy then admits.
  controllerNamespace: ingress-nginx
  # The addresses or networks of the controller's pods, as rest.trustedProxies.
  trustedProxies: []
  # These add to the ones for ingress-nginx. Another controller must be told that secure nodes speak HTTPS.
  annotations: {}

# Further sources that may reach the client ports, as peers of a NetworkPolicy, such as {ipBlock: {cidr: 10.0.0.0/8}}.
allowedClients: []

# Each group's pods are spread over zones and over machines. With DoNotSchedule, a pod waits instead of crowding a zone.
zoneSpread: ScheduleAnyway

# Of each node. The class "" is the cluster's default.
storage: {size: 1Gi, className: ""}
resources:
  requests: {cpu: 100m, memory: 256Mi}
  limits: {memory: 1Gi}

# Snapshots of all groups, in the volume claim RELEASE-backup, which an uninstall retains.
backup:
  enabled: true
  schedule: "0 3 * * *"
  # The least number of snapshots to retain. The volume needs room for two chains, or more if this exceeds chainLength.
  keep: 7
  # The number of snapshots in a chain, of which only the first has the whole history. With 0, each snapshot is one complete file.
  chainLength: 7
  # A backup that takes longer fails.
  deadlineSeconds: 21600
  storage: {size: 10Gi, className: ""}
  # Supplies the shell that nomad's image lacks. Its /bin/busybox must be statically linked.
  shellImage: docker.io/library/busybox:1.37-musl

# Of the sidecar through which a terminating pod reads its StatefulSet.
kubectlImage: registry.k8s.io/kubectl:v1.33.0
