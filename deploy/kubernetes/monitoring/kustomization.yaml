# The base plus a ServiceMonitor, for a cluster with the Prometheus operator in the namespace `monitoring`.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [../base, servicemonitor.yaml]
patches:
  - target: {kind: NetworkPolicy, name: nomad}
    patch: |
      - op: add
        path: /spec/ingress/-
        value:
          from: [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}}]
          ports: [{port: rest}]
