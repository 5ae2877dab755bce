# Gives each server a name of its own: pactum-log-0.pactum-log and so on. Never use the name pactum-log alone, which leads to
# any of them.
apiVersion: v1
kind: Service
metadata:
  name: pactum-log
  labels:
    app.kubernetes.io/name: pactum-log
spec:
  clusterIP: None
  # Coordinators find out by themselves whether a server answers.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: pactum-log
  ports:
    - name: postgres
      port: 5432
      targetPort: postgres
