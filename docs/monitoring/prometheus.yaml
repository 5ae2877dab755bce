# A configuration for Prometheus 2.42 or newer. Write your own addresses into it, and delete the jobs that you do not need.
# Keep the names of the jobs, because the alerts use them. For Kubernetes, take prometheus-kubernetes.yaml.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yaml
  - outbox-alerts.yaml

# With the settings of alertmanager.yaml, one incident calls a person once.
alerting:
  alertmanagers:
    - static_configs:
        - targets: ["127.0.0.1:9093"]

scrape_configs:
  # The admin address of every coordinator, also of one inside a gateway or a service. Only this job sees the problems.
  - job_name: pactum-coordinator
    static_configs:
      - targets: ["127.0.0.1:7601"]
    # On another machine, the admin address needs TLS and a token with the role viewer: see "Access" in docs/operations/console.md.
    # scheme: https
    # tls_config: { ca_file: ca.pem }
    # authorization: { credentials_file: prometheus.token }

  # The --monitor-listen address of every gateway.
  - job_name: pactum-gateway
    static_configs:
      - targets: ["127.0.0.1:7603"]

  # The --monitor-listen address of every relay.
  - job_name: pactum-relay
    static_configs:
      - targets: ["127.0.0.1:7604"]
