# Alerts for Prometheus: name this file under `rule_files`, and scrape /metrics of every node.
# `page`: somebody should get up. `ticket`: look at it today. docs/reference/metrics.md says what to do about each metric.
groups:
  - name: punctual
    rules:
      - alert: PunctualIsGone
        expr: absent(punctual_build_info)
        for: 2m
        labels: { severity: page }
        annotations:
          summary: No node of Punctual answers
          description: Nothing fires and no work is handed out. Look at the nodes, or at the scraping.
      - alert: PunctualHasNoLeader
        expr: max(punctual_raft_has_leader) == 0
        for: 30s
        labels: { severity: page }
        annotations:
          summary: No node knows a leader
          description: Nothing fires and no write is taken. A majority of the nodes must run and reach each other.
      - alert: PunctualNodeTakesNoPart
        expr: punctual_raft_running == 0
        for: 30s
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} takes no part in the cluster any more"
          description: Its log says why. One more failure may stop the cluster.
      - alert: PunctualBrakeIsEngaged
        expr: max(punctual_brakes{state="engaged"}) > 0
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: A brake holds work back
          description: What the work needs is down, or somebody engaged it. `punctual brake list` says which.
      - alert: PunctualFiresLate
        expr: max(punctual_oldest_due_age_seconds) > 10
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "Schedules fire {{ $value | humanizeDuration }} late"
          description: A full or slow disk of the leader is the usual cause.
      - alert: PunctualWorkWaits
        expr: max by (queue) (punctual_oldest_ready_age_seconds) > 300
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "Work of queue {{ $labels.queue }} has waited for {{ $value | humanizeDuration }}"
          description: "`punctual queue explain {{ $labels.queue }}` says what it waits for."
      - alert: PunctualDeadLetters
        expr: sum by (queue) (increase(punctual_executions_finished_total{state="dead_lettered"}[5m])) > 0
        labels: { severity: ticket }
        annotations:
          summary: "Jobs of queue {{ $labels.queue }} failed for good"
          description: "`punctual execution dead-letters` counts them by what went wrong."
      - alert: PunctualOccurrencesMissed
        expr: sum by (queue, reason) (increase(punctual_occurrences_skipped_total{reason=~"misfire|quota"}[5m])) > 0
        labels: { severity: ticket }
        annotations:
          summary: "Occurrences of queue {{ $labels.queue }} did not run: {{ $labels.reason }}"
          description: "`punctual schedule occurrences NAME` says which."
      - alert: PunctualMemberIsBehind
        expr: min_over_time(punctual_raft_member_lag_entries[5m]) > 100
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "Node {{ $labels.node }} has not caught up for minutes"
          description: It is down, cut off or too slow. One more failure may stop the cluster.
      - alert: PunctualDiskFillsUp
        expr: punctual_data_dir_free_bytes < 5 * 1024 * 1024 * 1024
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanize1024 }}B left for its data"
          description: Below `disk_reserve` no new work is taken.
      - alert: PunctualClockIsUnconfirmed
        expr: max(punctual_leader_clock_unconfirmed) == 1
        for: 1m
        labels: { severity: page }
        annotations:
          summary: Nobody confirms the leader's clock
          description: Times of day may be wrong. Set the clock right, or run `punctual cluster accept-clock` if it is.
      - alert: PunctualClocksDiffer
        expr: max by (node) (abs(punctual_peer_clock_ahead_seconds)) > 0.5
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "The clock of node {{ $labels.node }} is {{ $value | humanizeDuration }} off"
          description: Look at time synchronisation on the node that differs from the others.
      - alert: PunctualStatesDiffer
        expr: max by (instance, node) (punctual_peer_state_differs) > 0
        labels: { severity: page }
        annotations:
          summary: "Node {{ $labels.node }} and {{ $labels.instance }} hold different states"
          description: Replace the node that stops; its log says how.
      - alert: PunctualCertificateRunsOut
        expr: min by (instance) (punctual_certificate_left_seconds) < 14 * 86400
        labels: { severity: ticket }
        annotations:
          summary: "The certificate of {{ $labels.instance }} runs out in {{ $value | humanizeDuration }}"
          description: Put a new one in its place; the node takes it without a restart.
      - alert: PunctualLeadersChange
        expr: sum(increase(punctual_leader_offices_total[1h])) > 4
        labels: { severity: ticket }
        annotations:
          summary: The leader changes again and again
          description: Nodes lose sight of each other, or their disks stall.
      - alert: PunctualHasFaults
        expr: sum by (instance) (increase(punctual_http_refusals_total{code="internal"}[5m])) > 0
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} answers with internal errors"
          description: Its log holds each of them, with the id of the request.
  - name: punctual-control-plane
    rules:
      - alert: PunctualDriftIsOld
        expr: max(punctual_drift_age_seconds) > 3600
        labels: { severity: ticket }
        annotations:
          summary: A resource has differed from its manifest for more than an hour
          description: "`punctual drift list` says which; fix it or accept it."
      - alert: PunctualStepsWait
        expr: max(punctual_step_due_age_seconds) > 900
        labels: { severity: ticket }
        annotations:
          summary: Changes have not reached their provider for 15 minutes
          description: "`punctual drift list` says what holds them back."
      - alert: PunctualStepFailed
        expr: max(punctual_resources{sync="failed"}) > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: A change failed at its provider
          description: "`punctual drift list --sync failed` says which."
      - alert: PunctualStepIsUnknown
        expr: max(punctual_step_unknown_age_seconds) > 300
        labels: { severity: page }
        annotations:
          summary: The outcome of a call to a provider has been unknown for 5 minutes
          description: It resolves itself once the provider can be read. Check the provider and its worker.
      - alert: PunctualResourceIsQuarantined
        expr: max(punctual_resources{sync="quarantined"}) > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: A resource is quarantined
          description: "`punctual quarantine list` says why."
      - alert: PunctualProviderIsStale
        expr: max by (provider) (punctual_provider_stale) > 0
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "Provider {{ $labels.provider }} has no recent complete scan"
          description: Its drift goes unnoticed. `punctual provider list` says why.
      - alert: PunctualPolicyDenies
        expr: max by (rule) (punctual_policy_denials) >= 3 or max by (rule) (punctual_policy_denials{rule="engine_error"}) > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "Rule {{ $labels.rule }} keeps denying changes"
          description: "`punctual plans list` shows the plans."
      - alert: PunctualPlanAwaitsApproval
        expr: max(punctual_plan_approval_age_seconds) > 86400
        labels: { severity: ticket }
        annotations:
          summary: A plan has waited for approval for a day
          description: Approve or reject it. `punctual plans list` shows it.
