# promtool test rules alerts_test.yml
rule_files: [alerts.yml]
evaluation_interval: 15s
tests:
  - name: a healthy cluster is left alone
    interval: 15s
    input_series:
      - { series: 'punctual_build_info{instance="a",version="1"}', values: "1x80" }
      - { series: 'punctual_raft_has_leader{instance="a"}', values: "1x80" }
      - { series: 'punctual_raft_has_leader{instance="b"}', values: "1x55 0x24" }
      - { series: 'punctual_raft_running{instance="a"}', values: "1x80" }
      - { series: 'punctual_oldest_due_age_seconds{instance="a"}', values: "0x80" }
      - { series: 'punctual_oldest_ready_age_seconds{instance="a",queue="mail"}', values: "30x80" }
      - { series: 'punctual_executions_finished_total{instance="a",queue="mail",state="succeeded"}', values: "0+5x80" }
      - { series: 'punctual_executions_finished_total{instance="a",queue="mail",state="dead_lettered"}', values: "3x80" }
      - { series: 'punctual_raft_member_lag_entries{instance="a",node="2"}', values: "0 900 0x78" }
    alert_rule_test:
      - { eval_time: 15m, alertname: PunctualIsGone }
      - { eval_time: 15m, alertname: PunctualHasNoLeader }
      - { eval_time: 15m, alertname: PunctualNodeHasNoLeader }
      - { eval_time: 15m, alertname: PunctualNodeTakesNoPart }
      - { eval_time: 15m, alertname: PunctualFiresLate }
      - { eval_time: 15m, alertname: PunctualWorkWaits }
      - { eval_time: 15m, alertname: PunctualDeadLetters }
      - { eval_time: 15m, alertname: PunctualMemberIsBehind }
  - name: nobody answers
    interval: 15s
    input_series: []
    alert_rule_test:
      - eval_time: 3m
        alertname: PunctualIsGone
        exp_alerts:
          - exp_labels: { severity: page }
            exp_annotations:
              summary: No Punctual node is responding
              description: No schedule fires and workers get no work. Check the nodes and the Prometheus scrape configuration.
  - name: only the node that is cut off is reported, and a restart is not
    interval: 15s
    input_series:
      - { series: punctual_build_info, values: "1x40" }
      - { series: 'punctual_raft_has_leader{instance="a"}', values: "1x40" }
      - { series: 'punctual_raft_member_reachable{instance="a",node="2"}', values: "1x7 0x4 1x27" }
      - { series: 'punctual_raft_member_reachable{instance="a",node="3"}', values: "0x40" }
      - { series: 'punctual_raft_has_leader{instance="c"}', values: "0x40" }
      - { series: 'punctual_raft_member_reachable{instance="c",node="1"}', values: "0x40" }
    promql_expr_test:
      - expr: count by (alertname, node) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples: [{ labels: '{alertname="PunctualNodeIsDown",node="3"}', value: 1 }]
      - expr: count by (instance) (ALERTS{alertstate="firing",alertname="PunctualNodeHasNoLeader"})
        eval_time: 6m
        exp_samples: [{ labels: '{instance="c"}', value: 1 }]
  - name: a leader that is not scraped alerts, and so does a hung disk
    interval: 15s
    input_series:
      - { series: punctual_build_info, values: "1x40" }
      - { series: 'punctual_raft_has_leader{instance="a"}', values: "1x40" }
      - { series: 'punctual_raft_is_leader{instance="a"}', values: "0x40" }
      - { series: 'punctual_raft_is_leader{instance="b"}', values: "1x12 stale" }
      - { series: 'punctual_disk_stalled{instance="c"}', values: "0 1 0x10 1x20" }
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 3m, exp_samples: [] }
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - { labels: '{alertname="PunctualLeaderIsNotScraped"}', value: 1 }
          - { labels: '{alertname="PunctualDiskIsNotResponding"}', value: 1 }
  - name: jobs fail for good
    interval: 15s
    input_series:
      - { series: 'punctual_executions_finished_total{instance="a",queue="mail",state="dead_lettered"}', values: "0x20 1x20" }
    alert_rule_test:
      - eval_time: 6m
        alertname: PunctualDeadLetters
        exp_alerts:
          - exp_labels: { severity: ticket, queue: mail }
            exp_annotations:
              summary: Jobs in queue mail failed permanently
              description: "`punctual execution dead-letters` lists the failed jobs, grouped by error."
  - name: series come and go with a queue's work
    interval: 15s
    input_series:
      - { series: 'punctual_build_info{instance="a"}', values: "1x60" }
      - { series: 'punctual_executions_finished_total{instance="a",queue="new",state="dead_lettered"}', values: "_x24 1x36" }
      - { series: 'punctual_executions_finished_total{instance="a",queue="_idle_2",state="dead_lettered"}', values: "_x24 9x36" }
      - { series: 'punctual_metrics_busy_queues_omitted{instance="a"}', values: "3x60" }
    alert_rule_test:
      - eval_time: 7m
        alertname: PunctualDeadLetters
        exp_alerts:
          - exp_labels: { severity: ticket, queue: new }
            exp_annotations:
              summary: Jobs in queue new failed permanently
              description: "`punctual execution dead-letters` lists the failed jobs, grouped by error."
      - { eval_time: 12m, alertname: PunctualDeadLetters }
      - eval_time: 12m
        alertname: PunctualQueuesLackMetrics
        exp_alerts:
          - exp_labels: { severity: ticket }
            exp_annotations:
              summary: Busy queues have no metric series of their own
              description: Autoscalers do not see their jobs. `punctual status` names the queues. Raise `metrics_busy_queues_max`.
  - name: a member that never catches up
    interval: 15s
    input_series:
      - { series: 'punctual_raft_member_lag_entries{instance="a",node="3"}', values: "200+10x60" }
    alert_rule_test:
      - eval_time: 10m
        alertname: PunctualMemberIsBehind
        exp_alerts:
          - exp_labels: { severity: page, instance: a, node: "3" }
            exp_annotations:
              summary: Node 3 has been behind the leader for several minutes
              description: The node is down, unreachable or too slow. One more failure may stop the cluster.
  - name: trouble in the control plane alerts only when it lasts
    interval: 1m
    input_series:
      - { series: punctual_build_info, values: "1x30" }
      - { series: 'punctual_drift_age_seconds', values: "3000+60x30" }
      - { series: 'punctual_step_due_age_seconds', values: "0+60x30" }
      - { series: 'punctual_resources{sync="failed"}', values: "1x30" }
      - { series: 'punctual_step_unknown_age_seconds', values: "0+60x30" }
      - { series: 'punctual_resources{sync="quarantined"}', values: "1x30" }
      - { series: 'punctual_provider_stale{provider="pg"}', values: "1x30" }
      - { series: 'punctual_collection_resources{collection="ops",sync="failing"}', values: "1x30" }
      - { series: 'punctual_collection_resources{collection="ops",sync="in_sync"}', values: "9x30" }
      - { series: 'punctual_plans_unfinished{collection="ops"}', values: "1x30" }
      - { series: 'punctual_policy_denials{rule="require"}', values: "3x30" }
      - { series: 'punctual_plan_approval_age_seconds', values: "86000+60x30" }
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 3m, exp_samples: [] }
      - { expr: 'count(ALERTS{alertstate="firing"})', eval_time: 20m, exp_samples: [{ labels: "{}", value: 10 }] }
  - name: failing backups open a ticket first, and page when the last good one is old
    interval: 1m
    input_series:
      - { series: punctual_build_info, values: "1x130" }
      - { series: punctual_backup_age_seconds, values: "86400+60x130" }
      - { series: punctual_backup_failing, values: "1x130" }
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 20m, exp_samples: [] }
      - { expr: 'count by (severity) (ALERTS{alertstate="firing"})', eval_time: 40m, exp_samples: [{ labels: '{severity="ticket"}', value: 1 }] }
      - { expr: 'count(ALERTS{alertstate="firing"})', eval_time: 125m, exp_samples: [{ labels: "{}", value: 2 }] }
