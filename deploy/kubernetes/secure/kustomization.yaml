# The base as a secure network: TLS between all parties, and tokens for clients.
#
#   nomad network init secrets
#   kubectl create secret generic nomad-network --from-file=secrets/network.key
#   kubectl apply -k deploy/kubernetes/secure
#
# To secure another variant, such as ../ipv6, list the folder `component` in its `components`.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [../base]
components: [component]
