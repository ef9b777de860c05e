# Alerts for Prometheus: name this file under `rule_files`, and scrape /metrics of every node.
# Severity `page` needs action now; `ticket` needs action today. docs/reference/metrics.md says what to do about each metric.
groups:
  - name: punctual-availability
    # With a scrape interval of 15 seconds, a stopped cluster alerts within a minute.
    interval: 5s
    rules:
      - alert: PunctualIsGone
        expr: absent(punctual_build_info)
        for: 25s
        labels: { severity: page }
        annotations:
          summary: No Punctual node is responding
          description: No schedule fires and workers get no work. Check the nodes and the Prometheus scrape configuration.
      - alert: PunctualHasNoLeader
        expr: max(punctual_raft_has_leader) == 0
        for: 20s
        labels: { severity: page }
        annotations:
          summary: The cluster has no leader
          description: No schedule fires and writes are rejected. A majority of the nodes must be running and able to reach each other. If most have lost their data, stop all nodes and create a new cluster with `punctual backup restore`.
      - alert: PunctualLeaderIsNotScraped
        expr: max(punctual_raft_is_leader) == 0 and max(punctual_raft_has_leader) == 1
        for: 1m
        labels: { severity: page }
        annotations:
          summary: Prometheus gets no metrics from the leader
          description: The leader may hang, and alerts about late work cannot fire. Check it with `punctual cluster status`, and check that Prometheus scrapes every node.
      - alert: PunctualDiskIsNotResponding
        expr: punctual_disk_stalled == 1
        for: 30s
        labels: { severity: page }
        annotations:
          summary: "The disk of {{ $labels.instance }} is not responding"
          description: The node rejects requests. Repair the disk, or replace the node. One more failure may stop the cluster.
      - alert: PunctualNodeIsDown
        # A node that is cut off reports all others as unreachable, so only nodes with a leader count.
        expr: min by (node) (punctual_raft_member_reachable and ignoring (node) punctual_raft_has_leader == 1) == 0
        for: 2m
        labels: { severity: page }
        annotations:
          summary: "Node {{ $labels.node }} is not responding"
          description: Start or replace the node. One more failure may stop the cluster. `punctual cluster status` shows its address.
      - alert: PunctualNodeHasNoLeader
        expr: punctual_raft_has_leader == 0 and on () max(punctual_raft_has_leader) == 1
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} cannot work with the leader"
          description: The other nodes have a leader, but this node rejects requests. Its `/readyz` names the cause.
  - name: punctual
    rules:
      - alert: PunctualNodeTakesNoPart
        expr: punctual_raft_running == 0
        for: 30s
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} has stopped participating in the cluster"
          description: The node's log has the cause. One more failure may stop the cluster.
      - alert: PunctualBrakeIsEngaged
        expr: max(punctual_brakes{state="engaged"}) > 0
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: A circuit breaker is blocking work
          description: A service that the jobs depend on is down, or a user engaged the circuit breaker. Run `punctual brake list` for details.
      - alert: PunctualFiresLate
        expr: max(punctual_oldest_due_age_seconds) > 10
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "Schedules fire {{ $value | humanizeDuration }} late"
          description: The usual cause is a full or slow disk on the leader. Otherwise, add cores or spread the schedules with jitter.
      - alert: PunctualWorkWaits
        expr: max by (queue) (punctual_oldest_ready_age_seconds) > 300
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "Ready work in queue {{ $labels.queue }} has waited for {{ $value | humanizeDuration }}"
          description: "`punctual queue explain {{ $labels.queue }}` shows what the work is waiting for."
      - alert: PunctualDeadLetters
        # The second part finds series that start above 0, because a queue's first job failed before the first scrape.
        expr: |
          sum by (queue) (increase(punctual_executions_finished_total{state="dead_lettered"}[5m])) > 0
          or sum by (queue) (
            punctual_executions_finished_total{state="dead_lettered",queue!~"_.*"} > 0
            unless punctual_executions_finished_total offset 5m
            and on (instance) punctual_build_info offset 5m
          )
        labels: { severity: ticket }
        annotations:
          summary: "Jobs in queue {{ $labels.queue }} failed permanently"
          description: "`punctual execution dead-letters` lists the failed jobs, grouped by error."
      - alert: PunctualOccurrencesMissed
        expr: |
          sum by (queue, reason) (increase(punctual_occurrences_skipped_total{reason=~"misfire|quota"}[5m])) > 0
          or sum by (queue, reason) (
            punctual_occurrences_skipped_total{reason=~"misfire|quota",queue!~"_.*"} > 0
            unless punctual_occurrences_skipped_total offset 5m
            and on (instance) punctual_build_info offset 5m
          )
        labels: { severity: ticket }
        annotations:
          summary: "Scheduled runs in queue {{ $labels.queue }} were skipped: {{ $labels.reason }}"
          description: "`punctual schedule occurrences NAME` lists a schedule's skipped runs."
      - alert: PunctualQueuesLackMetrics
        expr: max(punctual_metrics_busy_queues_omitted) > 0
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: Busy queues have no metric series of their own
          description: Autoscalers do not see their jobs. `punctual status` names the queues. Raise `metrics_busy_queues_max`.
      - alert: PunctualMemberIsBehind
        expr: min_over_time(punctual_raft_member_lag_entries[5m]) > 100
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "Node {{ $labels.node }} has been behind the leader for several minutes"
          description: The node is down, unreachable or too slow. One more failure may stop the cluster.
      - alert: PunctualDiskFillsUp
        expr: punctual_data_dir_free_bytes < 5 * 1024 * 1024 * 1024
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanize1024 }}B of free disk space"
          description: New work is rejected when free space falls below `disk_reserve`.
      - alert: PunctualClockIsUnconfirmed
        expr: max(punctual_leader_clock_unconfirmed) == 1
        for: 1m
        labels: { severity: page }
        annotations:
          summary: No other node confirms the leader's clock
          description: Schedules may fire at the wrong time of day. Correct the clock, or run `punctual cluster accept-clock` if it is right.
      - alert: PunctualClocksDiffer
        expr: max by (node) (abs(punctual_peer_clock_ahead_seconds)) > 0.5
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "The clock of node {{ $labels.node }} is {{ $value | humanizeDuration }} off"
          description: Check time synchronisation on the node that differs from the others.
      - alert: PunctualStatesDiffer
        expr: max by (instance, node) (punctual_peer_state_differs) > 0
        labels: { severity: page }
        annotations:
          summary: "Node {{ $labels.node }} and {{ $labels.instance }} have different replicated state"
          description: Replace the node that stops itself. Its log has the steps.
      - alert: PunctualCertificateRunsOut
        # The series appears two weeks ahead, or later for a short-lived certificate.
        expr: min by (instance) (punctual_deadline_left_seconds{kind="certificate"})
        labels: { severity: ticket }
        annotations:
          summary: "The certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          description: Replace the certificate file. The node loads it without a restart.
      - alert: PunctualDeadlineIsNear
        # A series exists only from two weeks before its deadline. Certificates have the rule above.
        expr: min by (kind, tenant, name) (punctual_deadline_left_seconds{kind!="certificate"})
        labels: { severity: ticket }
        annotations:
          summary: "The {{ $labels.kind }} {{ $labels.name }} runs out soon, or has run out"
          description: "`punctual status` shows the date and the next step."
      - alert: PunctualBackupIsOld
        # For a daily backup.schedule.
        expr: min(punctual_backup_age_seconds) > 26 * 3600
        labels: { severity: page }
        annotations:
          summary: The last good backup is more than 26 hours old
          description: "`punctual status` shows why backups fail."
      - alert: PunctualBackupFails
        expr: max(punctual_backup_failing) > 0
        for: 30m
        labels: { severity: ticket }
        annotations:
          summary: Scheduled backups have failed for 30 minutes
          description: "`punctual status` shows the error."
      - alert: PunctualHeldAfterRestore
        expr: max(punctual_restore_held) > 0
        for: 30m
        labels: { severity: page }
        annotations:
          summary: A restored cluster has been held for 30 minutes
          description: "No job starts and no alert is sent. See `punctual restore show`."
      - alert: PunctualLeadersChange
        expr: sum(increase(punctual_leader_offices_total[1h])) > 4
        labels: { severity: ticket }
        annotations:
          summary: The leader is changing frequently
          description: Nodes are losing contact with each other, or their disks are stalling.
      - alert: PunctualHasFaults
        expr: sum by (instance) (increase(punctual_http_refusals_total{code="internal"}[5m])) > 0
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} is returning internal errors"
          description: The node's log has each error with its request id.
  - name: punctual-control-plane
    rules:
      - alert: PunctualDriftIsOld
        expr: max(punctual_drift_age_seconds) > 3600
        labels: { severity: ticket }
        annotations:
          summary: A resource has differed from its manifest for more than an hour
          description: "`punctual drift list` shows the resource. Fix the drift or accept it."
      - alert: PunctualStepsWait
        expr: max(punctual_step_due_age_seconds) > 900
        labels: { severity: ticket }
        annotations:
          summary: Changes have not reached their provider for 15 minutes
          description: "`punctual drift list` shows what is blocking the changes."
      - alert: PunctualStepFailed
        expr: max(punctual_resources{sync="failed"}) > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: A change failed at its provider
          description: "`punctual drift list --sync failed` shows the affected resources."
      - alert: PunctualJobIsUnhealthy
        expr: max by (collection, sync) (punctual_collection_resources{sync=~"failing|not_running|missing|stale"}) > 0
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "Jobs of collection {{ $labels.collection }} are {{ $labels.sync }}"
          description: "`punctual drift list -c {{ $labels.collection }}` shows the jobs and what to do."
      - alert: PunctualPlanIsUnfinished
        expr: max by (collection) (punctual_plans_unfinished) > 0
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "A plan of collection {{ $labels.collection }} is only partly applied"
          description: "`punctual status` names the plan. Finish it with `punctual apply --plan HASH`, or reject it."
      - alert: PunctualStepIsUnknown
        expr: max(punctual_step_unknown_age_seconds) > 300
        labels: { severity: page }
        annotations:
          summary: The outcome of a request to a provider has been unknown for 5 minutes
          description: This resolves automatically once the provider can be read. Check the provider and its worker.
      - alert: PunctualResourceIsQuarantined
        expr: max(punctual_resources{sync="quarantined"}) > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: A resource is quarantined
          description: "`punctual quarantine list` shows the cause."
      - alert: PunctualProviderIsStale
        expr: max by (provider) (punctual_provider_stale) > 0
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "Provider {{ $labels.provider }} has no recent complete scan"
          description: Drift at this provider is not being detected. `punctual provider list` shows the cause.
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
          description: Find the plan with `punctual plans list`, then approve or reject it.
      - alert: PunctualNeedsAttention
        expr: max by (tenant, cause) (punctual_problems{tenant!=""}) > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "Tenant {{ $labels.tenant }} has a problem with the cause {{ $labels.cause }}"
          description: "`punctual status` shows the problem and its next step."
