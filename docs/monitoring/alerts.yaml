# Alert rules for Prometheus. Each names its section in runbooks.md.
#
# severity: page    call somebody now
#           ticket  look at it in working hours
#
# PactumProblem fires for everything that `pactum problem list` shows. The other alerts cover what the coordinators cannot see or say.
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

      # The gateway could not tell a coordinator, so no problem is listed.
      - alert: PactumBranchEscaped
        expr: >-
          sum by (instance, database) (increase(pactum_gateway_branches_total{result="escaped"}[15m])) > 0
          unless on () max_over_time(pactum_problem_age_seconds{kind="rows_suspect"}[15m])
        labels: { severity: page }
        annotations:
          summary: "A client of {{ $labels.instance }} has committed {{ $labels.database }} alone"
          description: The other branches of its transaction were rolled back. Databases may differ.
          runbook: docs/monitoring/runbooks.md#alert-pactum-branch-escaped

      - alert: PactumCertificateExpires
        expr: (pactum_certificate_expiry_timestamp_seconds > 0) - time() < 14 * 86400
        labels: { severity: ticket }
        annotations:
          summary: "A certificate at {{ $labels.instance }} expires within two weeks"
          description: After that, TLS clients can no longer connect to the coordinator or gateway.
          runbook: docs/monitoring/runbooks.md#alert-pactum-certificate-expires
