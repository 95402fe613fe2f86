{{- $release := .Release.Name }}
{{- $namespace := .Release.Namespace }}
{{- $names := dict }}
{{- $sites := dict }}
{{- range include "nomad.groups" . | fromJsonArray }}
{{- $name := printf "%s-%s" $release .name }}
{{- $labels := printf "%s, nomad-store/group: %q" (include "nomad.labels" $) .name }}
{{- $site := join "," .position }}
{{- if hasKey $names .name }}
{{- fail (printf "two groups are named %s; rename one" .name) }}
{{- end }}
{{- if and $site (hasKey $sites $site) }}
{{- fail (printf "the groups %s and %s are both at %s, so one would have no cell; move one" (get $sites $site) .name $site) }}
{{- end }}
{{- if gt (int .replicas) (int $.Values.maxPeers) }}
{{- fail (printf "the group %s has %v replicas, but maxPeers is %v; add a group instead" .name .replicas $.Values.maxPeers) }}
{{- end }}
{{- if gt (len $name) 52 }}
{{- fail (printf "the name %s has more than the 52 characters that a StatefulSet's may have; shorten it" $name) }}
{{- end }}
{{- $_ := set $names .name true }}
{{- $_ := set $sites $site .name }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: { {{ $labels }} }
spec:
  serviceName: {{ $release }}
  replicas: {{ .replicas }}
  # After a full stop no pod is ready until a majority runs, so an ordered start would deadlock.
  podManagementPolicy: Parallel
  selector:
    matchLabels: { {{ $labels }} }
  template:
    metadata:
      labels: { {{ $labels }} }
    spec:
      serviceAccountName: {{ $release }}
      # Service link variables could be mistaken for configuration keys.
      enableServiceLinks: false
      # Must exceed the time to leave (90s) plus twice limits.drain.
      terminationGracePeriodSeconds: 120
      securityContext: {{- include "nomad.podSecurity" $ | nindent 8 }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: {{ $.Values.zoneSpread }}
          labelSelector:
            matchLabels: { {{ $labels }} }
      # Not a second spread constraint, which would have no effect on machines without a zone label.
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: { {{ $labels }} }
      # Sidecar that proxies the Kubernetes API, which needs TLS and a token.
      initContainers:
        - name: kubernetes
          image: {{ $.Values.kubectlImage | quote }}
          restartPolicy: Always
          command:
            - /bin/kubectl
            - proxy
            - --port=8001
            - --accept-paths=^/apis/apps/v1/namespaces/[^/]+/statefulsets/{{ $name }}$
            - --reject-methods=POST,PUT,PATCH,DELETE
          resources:
            requests: {cpu: 1m, memory: 32Mi}
            limits: {memory: 128Mi}
          securityContext: {{ include "nomad.containerSecurity" $ }}
      containers:
        - name: nomad
          image: {{ $.Values.image | quote }}
          # Groups with a permanent super-peer each never merge. Pod 0 is the last that a scale-down removes.
          args: [start, --super-peer-named, {{ $name }}-0]
          ports:
            - {name: rest, containerPort: 8080}
            - {name: peer, containerPort: 6731}
            - {name: storage, containerPort: 6735}
            - {name: overlay, containerPort: 4001}
          env:
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            {{- range $key, $path := dict "NODE_NAME" "metadata.name" "NODE_ZONE" "metadata.labels['topology.kubernetes.io/zone']" }}
            - name: {{ $key }}
              {{- if hasKey $.Values.env $key }}
              value: {{ get $.Values.env $key | quote }}
              {{- else }}
              valueFrom: {fieldRef: {fieldPath: {{ $path | quote }} } }
              {{- end }}
            {{- end }}
            {{- $env := dict
              "NODE_NETWORKHOSTNAMES_PEERSERVER" "$(POD_IP)"
              "NODE_NETWORKHOSTNAMES_SUPERPEERSERVER" "$(POD_IP)"
              "NODE_NETWORKHOSTNAMES_GROUPSTORAGESERVER" "$(POD_IP)"
              "NODE_NETWORKHOSTNAMES_OVERLAYHOSTNAME" "$(POD_IP)"
              "NODE_MAXPEERS" (toString $.Values.maxPeers)
              "NETWORK_BALANCE" "all"
              "BOOTSTRAP_DNS" (printf "%s.%s.svc" $release $namespace)
              "BOOTSTRAP_MDNS" "false"
              "BOOTSTRAP_REQUIREINIT" "true"
              "NOMAD_STATEFULSET" (printf "http://127.0.0.1:8001/apis/apps/v1/namespaces/%s/statefulsets/%s" $namespace $name)
            }}
            {{- if eq ($.Values.world | default "plane") "earth" }}
            {{- $_ := set $env "NODE_WORLD_KIND" "earth" }}
            {{- end }}
            {{- if $.Values.production }}
            {{- $_ := set $env "NODE_PRESET" "production" }}
            {{- end }}
            {{- if .position }}
            {{- $env = merge $env (dict
              "NODE_POSITION_X" (toString (first .position))
              "NODE_POSITION_Y" (toString (last .position))
              "NODE_GROUP_VORONOIGROUPING" "true"
            ) }}
            {{- /* A pod that starts before its pod 0 may join another group. It then migrates to its own. */}}
            {{- $env = merge $env (dict "NODE_GROUP_MIGRATION" "true" "GROUP_MIGRATIONCOOLDOWN" "10s") }}
            {{- else }}
            {{- $env = merge $env (dict "NODE_GROUP_NAME" $name) }}
            {{- end }}
            {{- $hosts := list }}
            {{- range $host := list (printf "%s-client" $release) (printf "$(NODE_NAME).%s" $release) }}
            {{- range $suffix := list "" ".%" ".%.svc" ".%.svc.cluster.local" }}
            {{- $hosts = append $hosts (print $host (replace "%" $namespace $suffix)) }}
            {{- end }}
            {{- end }}
            {{- $hosts = compact (append $hosts (get $.Values.env "SECURITY_HOSTNAMES")) }}
            {{- $_ := set $env "SECURITY_HOSTNAMES" (join "," $hosts) }}
            {{- if $.Values.networkKeySecret }}
            {{- $env = merge $env (dict "SECURITY_NETWORKKEY" "/etc/nomad/secrets/network.key" "NOMAD_URL" "https://127.0.0.1:8080") }}
            {{- else }}
            {{- $_ := set $env "SECURITY_MODE" "open" }}
            {{- end }}
            {{- if ($.Values.ingress).host }}
            {{- $ingress := $.Values.ingress }}
            {{- $_ := set $env "REST_PUBLICURL" (print (ternary "http" "https" (empty $ingress.tlsSecret)) "://" $ingress.host ($ingress.path | default "")) }}
            {{- with $ingress.trustedProxies }}
            {{- $_ := set $env "REST_TRUSTEDPROXIES" (join "," .) }}
            {{- end }}
            {{- end }}
            {{- if $.Values.authoritiesConfigMap }}
            {{- $env = merge $env (dict "SSL_CERT_FILE" "/etc/ssl/certs/ca-certificates.crt" "SSL_CERT_DIR" "/etc/nomad/authorities") }}
            {{- end }}
            {{- range $key, $value := merge (pick $env "SECURITY_HOSTNAMES") (mergeOverwrite (deepCopy $env) (omit $.Values.env "POD_IP" "NODE_NAME" "NODE_ZONE")) }}
            - {name: {{ $key | quote }}, value: {{ $value | quote }} }
            {{- end }}
          # On a scale-down the pod leaves its group and hands off its objects. On a restart this does nothing.
          lifecycle:
            preStop:
              exec:
                command: [/usr/bin/nomad, leave, --if-scaled-down, --within, 90s]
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
          resources: {{- toYaml $.Values.resources | nindent 12 }}
          securityContext: {{ include "nomad.containerSecurity" $ }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/nomad}
            {{- if $.Values.networkKeySecret }}
            - {name: network-key, mountPath: /etc/nomad/secrets, readOnly: true}
            {{- end }}
            {{- if $.Values.authoritiesConfigMap }}
            - {name: authorities, mountPath: /etc/nomad/authorities, readOnly: true}
            {{- end }}
      {{- if or $.Values.networkKeySecret $.Values.authoritiesConfigMap }}
      volumes:
        {{- if $.Values.networkKeySecret }}
        - {{ include "nomad.keyVolume" $ }}
        {{- end }}
        {{- with $.Values.authoritiesConfigMap }}
        - {name: authorities, configMap: {name: {{ . | quote }} } }
        {{- end }}
      {{- end }}
  # A returning pod finds its data. Delete the volumes of removed pods by hand.
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec: {{- include "nomad.claim" $.Values.storage | nindent 8 }}
---
# With three replicas per object, a group tolerates one unavailable member, not two.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  labels: { {{ $labels }} }
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { {{ $labels }} }
{{- end }}
