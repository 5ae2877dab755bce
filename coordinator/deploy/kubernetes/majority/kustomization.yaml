# Three independent PostgreSQL servers for a log on several servers: kubectl apply -k coordinator/deploy/kubernetes/majority
# They need the secret pactum-postgres. The coordinators are those of the folder above: see docs/databases/majority.md.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - servers.yaml
  - service.yaml
  - disruption-budget.yaml
