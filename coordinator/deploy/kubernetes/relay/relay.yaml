# The relays for one destination of one database. They need the coordinators of the parent folder, and a secret
# pactum-relay with four files: database-url, to-url, ca.crt and token. See docs/operations/install.md.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: pactum-relay
spec:
  # One sends, and the other takes over if it ends.
  replicas: 2
  selector:
    matchLabels:
      app.kubernetes.io/name: pactum-relay
  template:
    metadata:
      labels:
        app.kubernetes.io/name: pactum-relay
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        fsGroup: 65532
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: pactum-relay
      containers:
        - name: relay
          # Where your cluster finds the image.
          image: pactum:0.7.0
          args:
            - relay
            - --destination=events
            - --database-file=/etc/pactum/relay/database-url
            - --to-file=/etc/pactum/relay/to-url
            - --coordinator=https://pactum:7600
            - --tls-ca=/etc/pactum/relay/ca.crt
            - --token-file=/etc/pactum/relay/token
            - --monitor-listen=0.0.0.0:7604
          ports:
            - name: monitor
              containerPort: 7604
          startupProbe:
            httpGet:
              path: /health/live
              port: monitor
            periodSeconds: 1
            failureThreshold: 120
          # An update stops if the new relay cannot read its database, or ask a coordinator.
          readinessProbe:
            httpGet:
              path: /health/ready
              port: monitor
            timeoutSeconds: 5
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
            - name: relay
              mountPath: /etc/pactum/relay
              readOnly: true
      volumes:
        - name: relay
          secret:
            secretName: pactum-relay
            defaultMode: 288 # 0440
---
# Prometheus finds the relays under this name, also those that fail: see docs/monitoring/prometheus-kubernetes.yaml.
apiVersion: v1
kind: Service
metadata:
  name: pactum-relay
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: pactum-relay
  ports:
    - name: monitor
      port: 7604
