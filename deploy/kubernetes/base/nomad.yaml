# Four open nodes in one group: kubectl apply -f deploy/kubernetes/nomad.yaml
# That path is a link to this file, since a kustomization reads no file outside its folder.

# Headless service for discovery. It includes pods that are not ready: readiness needs a group first.
apiVersion: v1
kind: Service
metadata:
  name: nomad
  labels: {app.kubernetes.io/name: nomad}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: nomad}
  ports:
    - {name: rest, port: 8080}
    - {name: peer, port: 6731}
    - {name: storage, port: 6735}
    - {name: overlay, port: 4001}
---
# The same pods under a second name. The StatefulSet stays with the first, since its serviceName is immutable.
apiVersion: v1
kind: Service
metadata:
  name: nomad-headless
  # The ServiceMonitor skips a service with a component, so it scrapes each pod once.
  labels: {app.kubernetes.io/name: nomad, app.kubernetes.io/component: headless}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: nomad}
  ports:
    - {name: rest, port: 8080}
    - {name: peer, port: 6731}
    - {name: storage, port: 6735}
    - {name: overlay, port: 4001}
---
# For clients: any node that is ready.
apiVersion: v1
kind: Service
metadata:
  name: nomad-client
  labels: {app.kubernetes.io/name: nomad, app.kubernetes.io/component: client}
spec:
  # An object's live moves, and the retries of a fast write, must reach one node.
  sessionAffinity: ClientIP
  selector: {app.kubernetes.io/name: nomad}
  ports:
    - {name: rest, port: 8080}
    - {name: storage, port: 6735}
---
# Lets a terminating pod read the StatefulSet's replica count, for `nomad leave --if-scaled-down`.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: nomad
  labels: {app.kubernetes.io/name: nomad}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: nomad
  labels: {app.kubernetes.io/name: nomad}
rules:
  - apiGroups: [apps]
    resources: [statefulsets]
    resourceNames: [nomad]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: nomad
  labels: {app.kubernetes.io/name: nomad}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: nomad}
subjects:
  - {kind: ServiceAccount, name: nomad}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: nomad
  labels: {app.kubernetes.io/name: nomad}
spec:
  serviceName: nomad
  replicas: 4
  # After a full stop no pod is ready until a majority runs, so an ordered start would deadlock.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app.kubernetes.io/name: nomad}
  template:
    metadata:
      labels: {app.kubernetes.io/name: nomad}
    spec:
      serviceAccountName: nomad
      # Service link variables could be mistaken for configuration keys.
      enableServiceLinks: false
      # Must exceed the time to leave (90s) plus twice limits.drain.
      terminationGracePeriodSeconds: 120
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app.kubernetes.io/name: nomad}
      # Sidecar (Kubernetes 1.29 or later) that proxies the Kubernetes API, which needs TLS and a token.
      initContainers:
        - name: kubernetes
          image: registry.k8s.io/kubectl:v1.33.0
          restartPolicy: Always
          command:
            - /bin/kubectl
            - proxy
            - --port=8001
            - --accept-paths=^/apis/apps/v1/namespaces/[^/]+/statefulsets/nomad$
            - --reject-methods=POST,PUT,PATCH,DELETE
          resources:
            requests: {cpu: 1m, memory: 32Mi}
            limits: {memory: 128Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
      containers:
        - name: nomad
          image: nomad
          # Without this, the tag `latest` is always pulled, even if the image was loaded into the cluster.
          imagePullPolicy: IfNotPresent
          ports:
            - {name: rest, containerPort: 8080}
            - {name: peer, containerPort: 6731}
            - {name: storage, containerPort: 6735}
            - {name: overlay, containerPort: 4001}
          env:
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: NODE_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - {name: NODE_LISTEN, value: 0.0.0.0}
            # Any pod of the namespace has full access. ../secure enforces TLS and tokens instead.
            - {name: SECURITY_MODE, value: open}
            # For the check of `Host`, and with a key for the certificate.
            - name: SECURITY_HOSTNAMES
              value: "nomad-client,\
                nomad-client.$(POD_NAMESPACE),\
                nomad-client.$(POD_NAMESPACE).svc,\
                nomad-client.$(POD_NAMESPACE).svc.cluster.local,\
                nomad-headless,\
                nomad-headless.$(POD_NAMESPACE),\
                nomad-headless.$(POD_NAMESPACE).svc,\
                nomad-headless.$(POD_NAMESPACE).svc.cluster.local,\
                $(NODE_NAME).nomad,\
                $(NODE_NAME).nomad.$(POD_NAMESPACE),\
                $(NODE_NAME).nomad.$(POD_NAMESPACE).svc,\
                $(NODE_NAME).nomad.$(POD_NAMESPACE).svc.cluster.local"
            - {name: NODE_NETWORKHOSTNAMES_PEERSERVER, value: $(POD_IP)}
            - {name: NODE_NETWORKHOSTNAMES_SUPERPEERSERVER, value: $(POD_IP)}
            - {name: NODE_NETWORKHOSTNAMES_GROUPSTORAGESERVER, value: $(POD_IP)}
            - {name: NODE_NETWORKHOSTNAMES_OVERLAYHOSTNAME, value: $(POD_IP)}
            - {name: BOOTSTRAP_DNS, value: nomad.$(POD_NAMESPACE).svc}
            - {name: BOOTSTRAP_MDNS, value: "false"}
            - name: NOMAD_STATEFULSET
              value: http://127.0.0.1:8001/apis/apps/v1/namespaces/$(POD_NAMESPACE)/statefulsets/nomad
            # Maximum number of pods in one group.
            - {name: NODE_MAXPEERS, value: "16"}
          # On a scale-down the pod leaves its group and hands off its objects. On a restart this does nothing.
          lifecycle:
            preStop:
              exec:
                command: [/usr/bin/nomad, leave, --if-scaled-down, --within, 90s]
          # /healthz responds as soon as the process runs, even during journal replay. /readyz needs a group.
          startupProbe:
            httpGet: {path: /healthz, port: rest}
            periodSeconds: 1
            failureThreshold: 60
          livenessProbe:
            httpGet: {path: /healthz, port: rest}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: "/readyz?indexes=true", port: rest}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 2
          resources:
            requests: {cpu: 100m, memory: 256Mi}
            limits: {memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/nomad}
  # A returning pod finds its data. Delete the volumes of removed pods by hand.
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 1Gi}
---
# With three replicas per object, the group tolerates one unavailable member, not two.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: nomad
  labels: {app.kubernetes.io/name: nomad}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: nomad}
---
# Nodes reach each other on every port; other pods of this namespace reach only the client ports.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: nomad
  labels: {app.kubernetes.io/name: nomad}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: nomad}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: nomad}
    - from:
        - podSelector: {}
      ports: [{port: rest}, {port: storage}]
