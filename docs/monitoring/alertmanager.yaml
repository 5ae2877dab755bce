# A configuration for Alertmanager 0.25 or newer, with which one incident calls a person once. Replace the two receivers
# with your own. If you have an Alertmanager already, copy the grouping and the inhibit_rules into its configuration.
route:
  receiver: ticket
  # All alerts about one kind of problem are one notification, also if it has struck several databases.
  group_by: [kind]
  # A symptom can fire one scrape and one evaluation before its cause does.
  group_wait: 45s
  group_interval: 1m
  routes:
    - matchers: [severity = page]
      receiver: page
      routes:
        # One server may have both the log and a database.
        - matchers: [kind =~ "log_unavailable|database_down"]
          group_by: [severity]
        - matchers: [kind = ""]
          group_by: [alertname]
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
  # The list of problems has the cause of each of these.
  - source_matchers: [alertname = PactumProblem, severity = page]
    target_matchers:
      - alertname =~ "Pactum(InDoubtTooLong|PreparedTooLong|PreparedUnknown|ParticipantAway|RecoveryStuck)"
  - source_matchers: [alertname = PactumProblem]
    target_matchers:
      - alertname =~ "Pactum(BranchesLeftBehind|LogServerMissing|ReloadFailed)"

  # The log fails, or a coordinator does.
  - source_matchers: [kind =~ "log_.*|node_not_ready", severity = page]
    target_matchers:
      - alertname =~ "Pactum(NotReady|Shedding|Log.*|Incarnation.*|Recovery.*)"

  # A process has ended.
  - source_matchers: [kind = process_vanished]
    target_matchers: [alertname = PactumProcessUnseen]
  - source_matchers: [alertname = PactumDown]
    target_matchers: [alertname = PactumProcessUnseen]

  # Messages wait for their database, or for a transaction that is stuck.
  - source_matchers: [kind = database_down]
    target_matchers:
      - alertname =~ "Pactum(OutboxUnseen|NoRelay)"
  - source_matchers: [alertname =~ "Pactum(Problem|Down|OutboxUnseen|NoRelay)", severity = page]
    target_matchers: [kind = messages_waiting, severity = ticket]
