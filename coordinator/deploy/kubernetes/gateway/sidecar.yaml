# A service with a gateway beside it. The service connects to 127.0.0.1:7602 instead of its databases. This needs
# Kubernetes 1.29 or newer, the coordinators of the parent folder, and a secret pactum-gateway with three files:
# databases (a line NAME=URL for each), ca.crt and token. See docs/operations/install.md.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: shop
spec:
  # If one pod is gone, the other one ends its prepared branches.
  replicas: 2
  selector:
    matchLabels:
      app.kubernetes.io/name: shop
  template:
    metadata:
      labels:
        app.kubernetes.io/name: shop
        # For the Service below. Give this label to every pod that has a gateway.
        pactum-gateway: sidecar
    spec:
      enableServiceLinks: false
      terminationGracePeriodSeconds: 45
      securityContext:
        fsGroup: 65532
      containers:
        - name: shop
          image: shop
          # The Pod Security Standard `restricted` asks for these. Your image must then name a user other than root.
          securityContext:
            runAsNonRoot: true
            allowPrivilegeEscalation: false
            capabilities:
              drop: [ALL]
            seccompProfile:
              type: RuntimeDefault
      # A sidecar starts before the service, and stops after it.
      initContainers:
        - name: gateway
          # Where your cluster finds the image.
          image: pactum:0.7.0
          restartPolicy: Always
          args:
            - gateway
            - --database-file=/etc/pactum/gateway/databases
            - --coordinator=https://pactum:7600
            - --tls-ca=/etc/pactum/gateway/ca.crt
            - --token-file=/etc/pactum/gateway/token
            - --monitor-listen=0.0.0.0:7603
          ports:
            - name: monitor
              containerPort: 7603
          startupProbe:
            httpGet:
              path: /health/live
              port: monitor
            periodSeconds: 1
            failureThreshold: 120
          # No readiness probe: without a coordinator, the service can still do all that needs one database.
          livenessProbe:
            httpGet:
              path: /health/live
              port: monitor
            timeoutSeconds: 5
          resources:
            requests:
              cpu: 100m
              memory: 64Mi
          securityContext:
            runAsNonRoot: true
            runAsUser: 65532
            runAsGroup: 65532
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
            seccompProfile:
              type: RuntimeDefault
          volumeMounts:
            - name: gateway
              mountPath: /etc/pactum/gateway
              readOnly: true
      volumes:
        - name: gateway
          secret:
            secretName: pactum-gateway
            defaultMode: 288 # 0440
---
# Prometheus finds the gateways under this name: see docs/monitoring/prometheus-kubernetes.yaml.
apiVersion: v1
kind: Service
metadata:
  name: pactum-gateway
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    pactum-gateway: sidecar
  ports:
    - name: monitor
      port: 7603
