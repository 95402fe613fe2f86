# The secure manifests with node.preset: production, on Earth. The first start fixes the world.
#
#   kubectl apply -k deploy/kubernetes/production
#   kubectl exec nomad-0 -- nomad init                once
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [../secure]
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
                  - {name: NODE_PRESET, value: production}
                  - {name: NODE_WORLD_KIND, value: earth}
