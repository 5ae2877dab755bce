# The jobs of prometheus.yaml, for the manifests in coordinator/deploy/kubernetes and the namespace `default`. Prometheus
# finds the pods in the DNS. It needs the files ca.pem and prometheus.token, which the commands in docs/operations/install.md make.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yaml
  - outbox-alerts.yaml

alerting:
  alertmanagers:
    - static_configs:
        - targets: ["alertmanager:9093"]

scrape_configs:
  - job_name: pactum-coordinator
    dns_sd_configs:
      - names: [_admin._tcp.pactum-coordinators.default.svc]
    scheme: https
    tls_config: { ca_file: ca.pem, server_name: pactum }
    authorization: { credentials_file: prometheus.token }

  - job_name: pactum-gateway
    dns_sd_configs:
      - names: [_monitor._tcp.pactum-gateway.default.svc]

  - job_name: pactum-relay
    dns_sd_configs:
      - names: [_monitor._tcp.pactum-relay.default.svc]
