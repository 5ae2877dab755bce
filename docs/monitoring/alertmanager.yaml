# A configuration for Alertmanager 0.25 or newer, with which one incident calls a person once. Replace the two receivers
# with your own. If you have an Alertmanager already, copy the routes and the inhibit_rules into its configuration.
route:
  receiver: ticket
  group_by: [kind]
  # A symptom can fire a little before its cause does.
  group_wait: 45s
  group_interval: 1m
  routes:
    - matchers: [severity = page]
      receiver: page
      # One outage can strike several databases, and change its kind. So all that stops transactions is one group.
      group_by: [severity]
      routes:
        # These can stay open for days, and must not hide the next outage.
        - matchers: [kind =~ "heuristic|rows_suspect|violation|quarantined|log_history|messages_waiting"]
          group_by: [kind]
    - matchers: [kind = ""]
      group_by: [alertname]

receivers:
  - name: page
    webhook_configs:
      - url: http://127.0.0.1:5001/page
  - name: ticket
    webhook_configs:
      - url: http://127.0.0.1:5001/ticket

# While the alert for a cause fires, the alerts for its symptoms notify no one.
inhibit_rules:
  # A process has ended.
  - source_matchers: [kind = process_vanished]
    target_matchers: [alertname = PactumProcessUnseen]
  - source_matchers: [alertname = PactumDown]
    target_matchers: [alertname = PactumProcessUnseen]

  # Messages wait for their transactions, their database or their relay.
  - source_matchers:
      - alertname =~ "Pactum(Problem|Down)"
      - severity = page
      - kind !~ "heuristic|rows_suspect|violation|messages_waiting"
    target_matchers: [kind = messages_waiting, alertname =~ "Pactum(Problem|MessagesWait)"]
  - source_matchers: [kind =~ "database_down|database_unfit|unanswered", severity = page]
    target_matchers:
      - alertname =~ "Pactum(OutboxUnseen|NoRelay)"
  - source_matchers: [kind = messages_waiting, severity = page]
    target_matchers: [kind = messages_waiting, severity = ticket]
