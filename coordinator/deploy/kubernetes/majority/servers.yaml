# The servers of the log. They know nothing of each other, and each has a disk of its own. Do not change their number.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: pactum-log
  labels:
    app.kubernetes.io/name: pactum-log
spec:
  replicas: 3
  serviceName: pactum-log
  podManagementPolicy: Parallel
  # An update restarts the next server when coordinators have had time to use the last one again.
  minReadySeconds: 30
  selector:
    matchLabels:
      app.kubernetes.io/name: pactum-log
  template:
    metadata:
      labels:
        app.kubernetes.io/name: pactum-log
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        # The user postgres of the image.
        runAsUser: 999
        runAsGroup: 999
        fsGroup: 999
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          # Two servers on one node would fail together, and stop all commits. So this needs three nodes.
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: pactum-log
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: pactum-log
      containers:
        - name: postgres
          image: postgres:17
          env:
            # On an empty disk the image makes this role, and an empty database with its name.
            - name: POSTGRES_USER
              value: pactum
            - name: POSTGRES_PASSWORD
              valueFrom:
                secretKeyRef:
                  name: pactum-postgres
                  key: password
            # The root of a volume is not empty.
            - name: PGDATA
              value: /var/lib/postgresql/data/log
          ports:
            - name: postgres
              containerPort: 5432
          readinessProbe:
            exec:
              command: [pg_isready, -h, 127.0.0.1, -U, pactum]
            periodSeconds: 5
            timeoutSeconds: 5
          resources:
            requests:
              cpu: 500m
              memory: 512Mi
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: data
              mountPath: /var/lib/postgresql/data
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            # docs/reference/sizing.md says how much a log needs.
            storage: 20Gi
