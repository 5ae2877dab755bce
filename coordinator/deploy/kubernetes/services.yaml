# The address for your services: https://pactum:7600. From there they learn the addresses of all coordinators.
apiVersion: v1
kind: Service
metadata:
  name: pactum
  labels:
    app.kubernetes.io/name: pactum
spec:
  selector:
    app.kubernetes.io/name: pactum
  ports:
    - name: grpc
      port: 7600
      targetPort: grpc
---
# Gives each coordinator a name of its own: pactum-0.pactum-coordinators and so on. The name exists also while a
# coordinator is not ready, because participants then still get decisions from it, and Prometheus scrapes it.
apiVersion: v1
kind: Service
metadata:
  name: pactum-coordinators
  labels:
    app.kubernetes.io/name: pactum
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: pactum
  ports:
    - name: grpc
      port: 7600
      targetPort: grpc
    - name: admin
      port: 7601
      targetPort: admin
