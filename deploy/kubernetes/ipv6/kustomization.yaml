# The base for a cluster whose pods have IPv6 addresses. The overlay port then accepts IPv6 only.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [../base]
patches:
  - target: {kind: StatefulSet, name: nomad}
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
                  - {name: NODE_LISTEN, value: "::"}
  - target: {kind: Service}
    patch: |
      - {op: add, path: /spec/ipFamilyPolicy, value: PreferDualStack}
