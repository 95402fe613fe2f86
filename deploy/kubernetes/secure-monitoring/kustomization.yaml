# The secure network plus a ServiceMonitor. Besides the Secret of ../secure, Prometheus needs one with a token:
#
#   nomad token create prometheus --grant metrics --ttl 365d --network-key secrets/network.key > secrets/metrics.token
#   kubectl create secret generic nomad-metrics --from-file=secrets/ca.crt --from-file=secrets/metrics.token
#   kubectl apply -k deploy/kubernetes/secure-monitoring
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [../monitoring]
components: [../secure/component]
patches:
  - target: {kind: ServiceMonitor, name: nomad}
    patch: |
      - {op: add, path: /spec/endpoints/0/scheme, value: https}
      - op: add
        path: /spec/endpoints/0/tlsConfig
        value:
          ca: {secret: {name: nomad-metrics, key: ca.crt}}
          # Every node's certificate has this name.
          serverName: node.nomad.internal
      - op: add
        path: /spec/endpoints/0/authorization
        value:
          credentials: {name: nomad-metrics, key: metrics.token}
