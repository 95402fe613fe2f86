# Gives every pod the network key from the Secret nomad-network.
#
# The probes stay plain, because a secure node serves /healthz and /readyz without TLS too. The preStop hook
# finds the key in SECURITY_NETWORKKEY, and signs its own token.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - target: {kind: StatefulSet, name: nomad}
    patch: |
      - op: add
        path: /spec/template/spec/containers/0/env/-
        value: {name: SECURITY_NETWORKKEY, value: /etc/nomad/secrets/network.key}
      - op: add
        path: /spec/template/spec/containers/0/env/-
        value: {name: NOMAD_URL, value: "https://127.0.0.1:8080"}
  - target: {kind: StatefulSet, name: nomad}
    # Without a subPath, a change of the Secret reaches running pods. They read the file through fsGroup.
    patch: |
      apiVersion: apps/v1
      kind: StatefulSet
      metadata: {name: nomad}
      spec:
        template:
          spec:
            containers:
              - name: nomad
                env:
                  - {name: SECURITY_MODE, $patch: delete}
                volumeMounts:
                  - {name: network-key, mountPath: /etc/nomad/secrets, readOnly: true}
            volumes:
              - name: network-key
                secret: {secretName: nomad-network, defaultMode: 288} # 0440
