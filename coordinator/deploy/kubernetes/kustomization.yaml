# Two coordinators on one log: kubectl apply -k coordinator/deploy/kubernetes
# They need the secrets pactum-log, pactum-tls and pactum-identities: see docs/operations/install.md.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - coordinators.yaml
  - services.yaml
  - disruption-budget.yaml
# Where your cluster finds the image.
images:
  - name: pactum
    newName: pactum
    newTag: 0.7.0
