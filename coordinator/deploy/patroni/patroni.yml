# Patroni for a decision log, or for the database of a participant. The same file serves all three nodes. Names, addresses,
# directories and passwords come from the environment: see docs/databases/failover.md.
scope: pactum

bootstrap:
  dcs:
    # A dead or silent primary is replaced after up to `ttl` seconds.
    ttl: 20
    loop_wait: 2
    retry_timeout: 8
    # Commits wait for a standby, and only such a standby is promoted.
    synchronous_mode: true
    # Without a standby, commits wait. Patroni would otherwise go on with one copy.
    synchronous_mode_strict: true
    postgresql:
      use_pg_rewind: true
      parameters:
        # Patroni takes these three from here only, and keeps them equal on all nodes.
        max_connections: 400
        max_prepared_transactions: 600
        wal_log_hints: "on"
        # A new primary takes writes only when a standby follows it. By default a standby tries every 5 s.
        wal_retrieve_retry_interval: 500ms
  initdb:
    - encoding: UTF8

postgresql:
  parameters:
    unix_socket_directories: ""
  pg_hba:
    - host all all samenet scram-sha-256
    - host replication replicator samenet scram-sha-256
  authentication:
    superuser:
      username: postgres
    replication:
      username: replicator

# A watchdog resets a node whose Patroni hangs. The test has none; use one where you can.
watchdog:
  mode: "off"
