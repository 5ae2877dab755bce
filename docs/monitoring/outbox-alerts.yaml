# Alert rules for outboxes. ../messages.md says what to do. Each relay of a database reports all of its destinations.
groups:
  - name: pactum-outbox
    rules:
      - alert: PactumMessagesWait
        expr: max without (instance) (pactum_messages_oldest_seconds) > 300
        labels:
          severity: warning
        annotations:
          summary: "A message for {{ $labels.destination }} has waited for {{ $value | humanizeDuration }}"
      - alert: PactumMessageRejected
        expr: max without (instance) (pactum_messages_rejected) > 0
        labels:
          severity: warning
        annotations:
          summary: "A message for {{ $labels.destination }} was rejected, and holds its key until the receiver takes it or an operator drops it"
      - alert: PactumNoRelay
        expr: max without (instance) (pactum_messages_relay) == 0 and max without (instance) (pactum_messages_waiting) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Messages for {{ $labels.destination }} wait, and no relay sends them"
      - alert: PactumOutboxUnseen
        expr: up{job="pactum-relay"} == 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "The relay at {{ $labels.instance }} is down, or cannot read its outbox"
