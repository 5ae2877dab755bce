# Alert rules for outboxes, with the severities of alerts.yaml. Each relay of a database reports all of its destinations.
# The label `kind` lets Alertmanager group these alerts with the problem of that kind.
groups:
  - name: pactum-outbox
    rules:
      - alert: PactumMessagesWait
        expr: max without (instance) (pactum_messages_oldest_seconds) > 300
        labels: { severity: ticket, kind: messages_waiting }
        annotations:
          summary: "A message for {{ $labels.destination }} has waited for {{ $value | humanizeDuration }}"
          description: Its receiver fails, its transaction has not ended, or the relay is behind. No message is lost.
          runbook: docs/monitoring/runbooks.md#alert-pactum-messages-wait

      - alert: PactumMessageRejected
        expr: max without (instance) (pactum_messages_rejected) > 0
        labels: { severity: ticket, kind: messages_waiting }
        annotations:
          summary: "A message for {{ $labels.destination }} was rejected"
          description: It holds its key until the receiver takes it or an operator drops it.
          runbook: docs/monitoring/runbooks.md#alert-pactum-message-rejected

      - alert: PactumNoRelay
        expr: max without (instance) (pactum_messages_relay) == 0 and max without (instance) (pactum_messages_waiting) > 0
        for: 1m
        labels: { severity: page, kind: messages_waiting }
        annotations:
          summary: "Messages for {{ $labels.destination }} wait, and no relay sends them"
          description: They stay in the outbox until a relay runs for this destination.
          runbook: docs/monitoring/runbooks.md#alert-pactum-no-relay

      # The relay has been down for a minute. Unlike with `for`, that time does not begin again when Prometheus restarts.
      - alert: PactumOutboxUnseen
        expr: up{job="pactum-relay"} == 0 and up offset 1m == 0 unless max_over_time(up[1m]) == 1
        labels: { severity: page, kind: messages_waiting }
        annotations:
          summary: "The relay at {{ $labels.instance }} is down, or cannot read its outbox"
          description: Unless another relay serves its destination, messages stay in the outbox.
          runbook: docs/monitoring/runbooks.md#alert-pactum-outbox-unseen
