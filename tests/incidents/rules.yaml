# For `promtool test rules`: what the alerts do with series that no staged site produces. A sample stands for a minute.
rule_files:
  - ../../docs/monitoring/alerts.yaml
  - ../../docs/monitoring/outbox-alerts.yaml
evaluation_interval: 15s

tests:
  - name: an escaped branch that no coordinator lists raises its alert for 15 minutes
    interval: 1m
    input_series:
      - { series: 'pactum_build_info{instance="a"}', values: 1x30 }
      - { series: 'pactum_gateway_branches_total{instance="g",database="stock",result="escaped"}', values: 0 0 1x28 }
    promql_expr_test:
      - expr: &firing count without (alertstate) (ALERTS{alertstate="firing"})
        eval_time: 14m
        exp_samples:
          - { labels: '{alertname="PactumBranchEscaped",severity="page",instance="g",database="stock"}', value: 1 }
      - { expr: *firing, eval_time: 20m }
    alert_rule_test:
      - alertname: PactumBranchEscaped
        eval_time: 14m
        exp_alerts:
          - exp_labels: { severity: page, instance: g, database: stock }
            exp_annotations:
              summary: A client of g has committed stock alone
              description: The other branches of its transaction were rolled back. Databases may differ.
              runbook: docs/monitoring/runbooks.md#alert-pactum-branch-escaped

  - name: with a list of problems, each incident has one alert, which lasts until the problem is dismissed
    interval: 1m
    input_series:
      - { series: 'pactum_build_info{instance="a"}', values: 1x70 }
      - { series: 'pactum_log_available{instance="a"}', values: 1x70 }
      - { series: 'pactum_gateway_branches_total{instance="g",database="orders",result="escaped"}', values: 0x20 1 0x48 }
      - series: pactum_problem_age_seconds{instance="a",kind="heuristic",part="stock",severity="page"}
        values: _ _ 0+60x57 stale
      - series: pactum_problem_age_seconds{instance="a",kind="violation",part="a/1",severity="page"}
        values: _ _ 0+60x57 stale
      - series: pactum_problem_age_seconds{instance="a",kind="rows_suspect",part="stock",severity="page"}
        values: _ _ 0+60x57 stale
      - series: pactum_problem_age_seconds{instance="a",kind="rows_suspect",part="orders",severity="page"}
        values: _x21 0+60x38 stale
    promql_expr_test:
      - expr: count by (alertname) (count_over_time(ALERTS[59m]))
        eval_time: 59m
        exp_samples: [{ labels: '{alertname="PactumProblem"}', value: 4 }]
      - expr: count(ALERTS)
        eval_time: 59m
        exp_samples: [{ labels: '{}', value: 4 }]
      - { expr: *firing, eval_time: 62m }

  - name: a kind of a later version raises one alert for two coordinators, and a short problem raises none
    interval: 1m
    input_series:
      - { series: 'pactum_build_info{instance="a"}', values: 1x10 }
      - series: pactum_problem_age_seconds{instance="a",kind="new",part="stock",host="db2",severity="ticket"}
        values: 0+60x10
      - series: pactum_problem_age_seconds{instance="b",kind="new",part="stock",host="db2",severity="ticket"}
        values: 1+60x10
      - series: pactum_problem_age_seconds{instance="a",kind="database_down",part="orders",severity="page"}
        values: _ 50 stale
    alert_rule_test:
      - alertname: PactumProblem
        eval_time: 2m
        exp_alerts:
          - exp_labels: { severity: ticket, kind: new, part: stock, host: db2 }
            exp_annotations:
              summary: "new: stock on db2"
              description: "`pactum problem show new:stock` has the cause and the next step."
              runbook: docs/monitoring/runbooks.md#alert-pactum-problem

  - name: an old problem that shows only for a moment raises no alert
    interval: 15s
    input_series:
      - series: pactum_problem_age_seconds{instance="a",kind="transactions_failing",part="stock",severity="page"}
        values: _ 600 615 stale
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="PactumProblem"}[2m])
        eval_time: 2m

  - name: an alert lasts while no coordinator runs for 20 minutes, and when the age then begins again
    interval: 1m
    input_series:
      - { series: 'pactum_log_available{instance="a"}', values: 1x4 stale _x19 1x15 }
      - series: pactum_problem_age_seconds{instance="a",kind="database_down",part="stock",severity="page"}
        values: 0+60x4 stale _x19 0+10x5 stale
    promql_expr_test:
      - expr: max_over_time(absent(ALERTS{alertname="PactumProblem"})[27m:15s])
        eval_time: 30m
      - expr: ALERTS{alertname="PactumProblem"}
        eval_time: 33m

  - name: an outage keeps an alert when it gets another kind a while after a restart of all coordinators
    interval: 15s
    input_series:
      - { series: 'pactum_log_available{instance="a"}', values: 1x15 stale _ 1x40 }
      - series: pactum_problem_age_seconds{instance="a",kind="database_down",part="stock",severity="page"}
        values: 0+15x15 stale
      - series: pactum_problem_age_seconds{instance="a",kind="database_unfit",part="stock",severity="page"}
        values: _x19 10+15x20 stale
    promql_expr_test:
      - expr: max_over_time(absent(ALERTS{alertname="PactumProblem"})[7m:15s])
        eval_time: 9m
      - expr: count by (kind) (ALERTS{alertname="PactumProblem"})
        eval_time: 9m
        exp_samples: [{ labels: '{kind="database_unfit"}', value: 1 }]
      - expr: ALERTS{alertname="PactumProblem"}
        eval_time: 12m

  - name: a relay that restarts raises no alert, and one that stays down does
    interval: 1m
    input_series:
      - { series: 'pactum_build_info{instance="a"}', values: 1x10 }
      - { series: 'up{job="pactum-relay",instance="restarts"}', values: 1 0 1 0 1 0 1 }
      - { series: 'up{job="pactum-relay",instance="dead"}', values: 1 0x5 }
    promql_expr_test:
      - expr: count by (alertname, instance) (count_over_time(ALERTS[10m]))
        eval_time: 6m
        exp_samples:
          - { labels: '{alertname="PactumOutboxUnseen",instance="dead"}', value: 1 }
