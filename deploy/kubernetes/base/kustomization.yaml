# Four nodes in one group: kubectl apply -k deploy/kubernetes/base
# They are open: any pod of the namespace has full access. Prefer ../secure.
# To customize it, write your own kustomization.yaml with this folder in `resources`.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [nomad.yaml]
images:
  # Set this to the image that you pushed; deploy/build-image.sh builds it.
  - name: nomad
    newName: nomad
    newTag: latest
