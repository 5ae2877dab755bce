# Alert rules for Prometheus. Each names its section in runbooks.md.
#
# severity: page    call somebody now
#           ticket  look at it in working hours
#
# PactumProblem fires for everything that `pactum problem list` shows. Many other alerts are symptoms of these problems, and
# alertmanager.yaml keeps them from calling a person again.
#
# The delays assume that participants finish within a second. There is no delay for what always needs an operator,
# such as a heuristic outcome or a log that went back in time.
groups:
  - name: pactum
    interval: 15s
    rules:
      - record: pactum:problem_age_seconds:max
        expr: max by (kind, part, host, severity) (pactum_problem_age_seconds)

      # The problems that deserve an alert, by the five parts of the rule:
      #   1. those that have lasted for a minute, unless they show only for a moment, as when another problem ends;
      #   2. those that always need an operator;
      #   3. those that had an alert and were listed within the last minute, which bridges a restart. An outbox needs no bridge,
      #      and its alert must end before that of the outage which has filled it;
      #   4. those that had an alert, while no coordinator can tell that they are gone, since none runs or has its log;
      #   5. those that had an alert, while their part has another problem that is too new for one. An outage can change its
      #      kind, and must not seem to be over meanwhile.
      - record: pactum:problem_age_seconds:alerting
        expr: >-
          (pactum:problem_age_seconds:max > 60 and pactum:problem_age_seconds:max offset 30s)
          or pactum:problem_age_seconds:max{kind=~"heuristic|rows_suspect|violation|log_history|recovery_stuck"}
          or (max_over_time(pactum:problem_age_seconds:max{kind!="messages_waiting"}[1m]) and pactum:problem_age_seconds:alerting)
          or (pactum:problem_age_seconds:alerting unless on () (pactum_log_available == 1 and pactum_log_available offset 1m == 1))
          or (pactum:problem_age_seconds:alerting{kind!="messages_waiting"}
              and on (part, severity) (pactum:problem_age_seconds:max unless pactum:problem_age_seconds:alerting))

      # The coordinators choose the label `severity`.
      - alert: PactumProblem
        expr: pactum:problem_age_seconds:alerting
        annotations:
          summary: "{{ $labels.kind }}: {{ $labels.part }}{{ with $labels.host }} on {{ . }}{{ end }}"
          description: "`pactum problem show {{ $labels.kind }}:{{ $labels.part }}` has the cause and the next step."
          runbook: docs/monitoring/runbooks.md#alert-pactum-problem

      - alert: PactumDown
        expr: absent(pactum_build_info)
        for: 2m
        labels: { severity: page }
        annotations:
          summary: No coordinator answers
          description: No coordinator has answered a scrape for two minutes. Either none runs, or Prometheus cannot reach them.
          runbook: docs/monitoring/runbooks.md#alert-pactum-down

      - alert: PactumProcessUnseen
        expr: up{job=~"pactum-coordinator|pactum-gateway"} == 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} of the job {{ $labels.job }} does not answer"
          description: The process was stopped and not started again, or Prometheus cannot scrape it.
          runbook: docs/monitoring/runbooks.md#alert-pactum-process-unseen

      - alert: PactumNotReady
        expr: pactum_ready == 0
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} accepts no new transactions"
          description: It is not registered in the log, the log cannot be written, or recovery is behind. /health/ready says which.
          runbook: docs/monitoring/runbooks.md#alert-pactum-not-ready

      - alert: PactumInDoubtTooLong
        expr: max by (instance) (pactum_in_doubt_oldest_age_seconds) > 300
        labels: { severity: page }
        annotations:
          summary: "A transaction at {{ $labels.instance }} has been in doubt for {{ $value | humanizeDuration }}"
          description: It is undecided, or its decision has not reached every branch. Until then its branches hold locks.
          runbook: docs/monitoring/runbooks.md#alert-pactum-in-doubt-too-long

      - alert: PactumPreparedTooLong
        expr: max by (resource) (pactum_branches_prepared_oldest_age_seconds) > 300
        labels: { severity: page }
        annotations:
          summary: "A branch at {{ $labels.resource }} has been prepared for {{ $value | humanizeDuration }}"
          description: It holds locks until it ends, whatever the state of its transaction.
          runbook: docs/monitoring/runbooks.md#alert-pactum-prepared-too-long

      # The rule above does not see the branches of participants that do not answer or are not connected.
      - alert: PactumPreparedUnknown
        expr: max by (kind) (pactum_waiting{kind=~"unanswered|resource"}) > 0
        for: 2m
        labels: { severity: page }
        annotations:
          summary: "Prepared branches of {{ $value }} resources are unknown: {{ $labels.kind }}"
          description: Their participants do not answer or are not connected. Their branches may hold locks.
          runbook: docs/monitoring/runbooks.md#alert-pactum-prepared-unknown

      - alert: PactumBranchesLeftBehind
        expr: max by (kind) (pactum_waiting{kind=~"quarantined|other_cluster"}) > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $value }} prepared branches need an operator: {{ $labels.kind }}"
          description: No coordinator of this cluster ends them. Until somebody does, they hold locks.
          runbook: docs/monitoring/runbooks.md#alert-pactum-branches-left-behind

      - alert: PactumParticipantAway
        expr: >-
          sum by (resource) (pactum_branches_unfinished) > 0
          and sum by (resource) (pactum_participants_attached) == 0
        for: 2m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.resource }} has no participant, and {{ $value }} unfinished branches"
          description: No participant of the resource is connected. Its prepared branches hold locks until one is.
          runbook: docs/monitoring/runbooks.md#alert-pactum-participant-away

      - alert: PactumHeuristicOutcome
        expr: pactum:problem_age_seconds:alerting{kind="heuristic"}
        labels: { severity: page }
        annotations:
          summary: "A branch ended without the decision: {{ or $labels.part $labels.kind }}{{ with $labels.host }} on {{ . }}{{ end }}"
          description: A prepared branch was ended by hand, or its outcome cannot be determined. Databases may differ.
          runbook: docs/monitoring/runbooks.md#alert-pactum-heuristic-outcome

      - alert: PactumBranchOverruled
        expr: sum by (kind) (increase(pactum_overruled_branches_total[15m])) > 0
        labels: { severity: ticket }
        annotations:
          summary: "An operator ended a branch by hand: {{ $labels.kind }}"
          description: pactum heuristic list shows whether it agrees with the decision. The audit says who did it and why.
          runbook: docs/monitoring/runbooks.md#alert-pactum-branch-overruled

      # The problem rows_suspect has two causes. The counters tell which of the next two alerts begins, and it then lasts as
      # long as the problem. If a counter is lost before it is scraped, only PactumProblem fires.
      - alert: PactumCommitOutOfOrder
        expr: >-
          (pactum:problem_age_seconds:alerting{kind="rows_suspect"} and on () increase(pactum_commits_out_of_order_total[15m]) > 0)
          or (pactum:problem_age_seconds:alerting{kind="rows_suspect"} and on (part) ALERTS{alertname="PactumCommitOutOfOrder"})
        labels: { severity: page }
        annotations:
          summary: >-
            A transaction at {{ or $labels.part $labels.instance }}{{ with $labels.host }} on {{ . }}{{ end }}
            has committed out of order
          description: It freed its locks before all of its databases had committed. An update may be lost.
          runbook: docs/monitoring/runbooks.md#alert-pactum-commit-out-of-order

      - record: pactum:gateway_escapes:increase15m
        expr: sum by (instance, database) (increase(pactum_gateway_branches_total{result="escaped"}[15m])) > 0

      # The last part fires for 15 minutes if the gateway could not tell a coordinator, so that no problem is listed.
      - alert: PactumBranchEscaped
        expr: >-
          (pactum:problem_age_seconds:alerting{kind="rows_suspect"} and on (part) (
            label_replace(pactum:gateway_escapes:increase15m, "part", "$1", "database", "(.*)")
            or ALERTS{alertname="PactumBranchEscaped"}))
          or (pactum:gateway_escapes:increase15m
            unless on () max_over_time(pactum_problem_age_seconds{kind="rows_suspect"}[15m]))
        labels: { severity: page }
        annotations:
          summary: >-
            A client of {{ or $labels.instance "a gateway" }} has committed
            {{ or $labels.part $labels.database }}{{ with $labels.host }} on {{ . }}{{ end }} alone
          description: The other branches of its transaction were rolled back. Databases may differ.
          runbook: docs/monitoring/runbooks.md#alert-pactum-branch-escaped

      - alert: PactumLogUnavailable
        expr: pactum_log_available == 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} cannot write the decision log"
          description: New commits are refused. Earlier decisions are still carried out.
          runbook: docs/monitoring/runbooks.md#alert-pactum-log-unavailable

      - alert: PactumLogSlow
        expr: >-
          histogram_quantile(0.99, sum by (instance, le) (rate(pactum_log_append_duration_seconds_bucket[5m]))) > 0.25
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "The log of {{ $labels.instance }} takes {{ $value | humanizeDuration }} to write decisions"
          description: Every commit waits for the log once, and one in a hundred at least this long.
          runbook: docs/monitoring/runbooks.md#alert-pactum-log-slow

      - alert: PactumLogStandbyMissing
        expr: pactum_log_standbys_confirmed < pactum_log_standbys_required
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "The log waits for more standbys than are connected"
          description: Every commit waits until enough standbys are back.
          runbook: docs/monitoring/runbooks.md#alert-pactum-log-standby-missing

      - alert: PactumLogServerMissing
        expr: >-
          min by (server) (pactum_log_server_up) == 0
          or max by (server) (pactum_log_server_without_vote) > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "Server {{ $labels.server }} of the log is down, or has no vote"
          description: Commits go on while a majority of the log's servers answers. With one more failure they may stop.
          runbook: docs/monitoring/runbooks.md#alert-pactum-log-server-missing

      - alert: PactumIncarnationDoubted
        expr: max(pactum_log_doubted_incarnations) > 0
        labels: { severity: page }
        annotations:
          summary: "The log went back in time: commits of {{ $value }} coordinator runs may be missing"
          description: Their prepared branches without a decision wait until an operator has compared the databases.
          runbook: docs/monitoring/runbooks.md#alert-pactum-incarnation-doubted

      - alert: PactumRecoveryBehind
        expr: pactum_recovery_behind_seconds > 60
        labels: { severity: page }
        annotations:
          summary: "Recovery at {{ $labels.instance }} has been behind for {{ $value | humanizeDuration }}"
          description: Commits of ended coordinators wait to be finished. Until then their branches hold locks.
          runbook: docs/monitoring/runbooks.md#alert-pactum-recovery-behind

      - alert: PactumRecoveryFailing
        expr: >-
          increase(pactum_recovery_runs_total{result="failed"}[5m]) > 0
          and increase(pactum_recovery_runs_total{result="ok"}[5m]) == 0
        labels: { severity: page }
        annotations:
          summary: "Recovery at {{ $labels.instance }} fails each time"
          description: It cannot read the log, so transactions of ended coordinators stay unfinished.
          runbook: docs/monitoring/runbooks.md#alert-pactum-recovery-failing

      - alert: PactumRecoveryStuck
        expr: pactum_recovery_stuck_incarnations > 0
        labels: { severity: page }
        annotations:
          summary: "Recovery of {{ $value }} ended coordinators has stopped at a record that cannot be read"
          description: Their later transactions stay unfinished until an operator acts.
          runbook: docs/monitoring/runbooks.md#alert-pactum-recovery-stuck

      - alert: PactumViolation
        expr: pactum:problem_age_seconds:alerting{kind="violation"}
        labels: { severity: page }
        annotations:
          summary: "{{ or $labels.part $labels.instance }} noticed a violation of the protocol"
          description: By a participant, an application, the log or the coordinator itself. The coordinator's log has the details.
          runbook: docs/monitoring/runbooks.md#alert-pactum-violation

      - alert: PactumShedding
        expr: sum by (instance, reason) (rate(pactum_shed_total{reason!="draining"}[5m])) > 1
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} refuses calls: {{ $labels.reason }}"
          description: Nothing was done for these calls, and callers retry them. Users have to wait.
          runbook: docs/monitoring/runbooks.md#alert-pactum-shedding

      - alert: PactumSlowReader
        expr: increase(pactum_outbox_rejects_total{reason="cut"}[15m]) > 0
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} closed a participant's stream"
          description: The participant read too slowly. It reconnects by itself.
          runbook: docs/monitoring/runbooks.md#alert-pactum-slow-reader

      # A restart that a scrape has seen resets the counter, and then adds one. That is no such ending.
      - alert: PactumIncarnationsEnding
        expr: increase(pactum_incarnations_started_total[30m]) - resets(pactum_incarnations_started_total[30m]) > 2
        labels: { severity: ticket }
        annotations:
          summary: "Other coordinators repeatedly take {{ $labels.instance }} for dead"
          description: It does not reach the log for longer than its lease. Each time, its undecided transactions abort.
          runbook: docs/monitoring/runbooks.md#alert-pactum-incarnations-ending

      - alert: PactumCertificateExpires
        expr: (pactum_certificate_expiry_timestamp_seconds > 0) - time() < 14 * 86400
        labels: { severity: ticket }
        annotations:
          summary: "A certificate at {{ $labels.instance }} expires within two weeks"
          description: After that, TLS clients can no longer connect to the coordinator or gateway.
          runbook: docs/monitoring/runbooks.md#alert-pactum-certificate-expires

      - alert: PactumReloadFailed
        expr: pactum_reload_failed > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "A change of {{ $labels.file }} at {{ $labels.instance }} is not in force"
          description: Removed identities keep access, and the coordinator would not start with it.
          runbook: docs/monitoring/runbooks.md#alert-pactum-reload-failed
