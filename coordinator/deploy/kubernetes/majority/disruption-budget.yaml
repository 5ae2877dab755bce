# Maintenance of nodes stops one server at a time, so that a majority answers.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: pactum-log
  labels:
    app.kubernetes.io/name: pactum-log
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: pactum-log
