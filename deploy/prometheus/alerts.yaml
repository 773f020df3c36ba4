# Prometheus alert rules for a Holdfast cluster. They expect its nodes to be scraped as the job
# "holdfast". To monitor several clusters, add a cluster label to each "by (job)".
# The metrics are documented in docs/reference/metrics.md.
groups:
  - name: holdfast
    rules:
      - alert: HoldfastNodeDown
        # Averaged, because a crash-looping node is occasionally up.
        expr: avg_over_time(up{job="holdfast"}[3m]) < 0.5
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} is down or only intermittently reachable.'
          description: 'Its last log lines say why it exited. Fix the cause and restart it with its data directory. If the directory is lost, replace the node.'
          runbook_url: https://github.com/holdfast-registry/holdfast/blob/main/docs/operations/troubleshooting.md#a-node-is-down
      - alert: HoldfastNodeMissing
        # Service discovery drops the target of a deleted pod, so its "up" is absent instead of 0.
        # A standby must not count in its place, even if that standby is down too.
        expr: max by (job) (holdfast_raft_voters) - count by (job) (up{job="holdfast"} unless on (job, instance) last_over_time(holdfast_standby[1d]) == 1) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'Prometheus has no target for {{ $value }} of the voters.'
          description: '"holdfast cluster status" shows whether they are running. Start them, or add them to the scrape configuration.'
          runbook_url: https://github.com/holdfast-registry/holdfast/blob/main/docs/operations/troubleshooting.md#a-node-is-down
      - alert: HoldfastRestarts
        expr: changes(process_start_time_seconds{job="holdfast"}[30m]) > 3
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} restarted {{ $value }} times in 30 minutes.'
          description: 'The last log lines before each restart say why it exited. A full disk is a common cause.'
          runbook_url: https://github.com/holdfast-registry/holdfast/blob/main/docs/operations/troubleshooting.md#a-node-is-down
      - alert: HoldfastNoLeader
        # The fallbacks yield 0 when no node is up and there is nothing to sum.
        expr: (sum by (job) (holdfast_raft_leader) or 0 * sum by (job) (up{job="holdfast"}) or 0 * absent(up{job="holdfast"})) != 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: 'The cluster has {{ $value }} leaders instead of one.'
          description: 'Writes fail without a leader. Start the nodes that are down to restore quorum. If all are running, check that Prometheus can still scrape /metrics: its token may have expired.'
          runbook_url: https://github.com/holdfast-registry/holdfast/blob/main/docs/operations/disaster-recovery.md#quorum-loss
      - alert: HoldfastNotReady
        expr: holdfast_ready == 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} is not ready and cannot serve linearizable reads.'
          description: '/readyz and the node log say what it is waiting for. Do not restart it because of this alert.'
          runbook_url: https://github.com/holdfast-registry/holdfast/blob/main/docs/operations/troubleshooting.md#a-node-is-not-ready
      - alert: HoldfastFewVoters
        expr: max by (job) (holdfast_raft_voters) < 3
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: 'The cluster has only {{ $value }} voters and cannot tolerate a failure.'
          description: 'Add nodes with "holdfast cluster add" until there are three.'
          runbook_url: https://github.com/holdfast-registry/holdfast/blob/main/docs/operations/membership.md#add-remove-or-replace-a-node
      - alert: HoldfastAlarm
        expr: increase(holdfast_watchdog_alarms_total[10m]) > 0
        labels:
          severity: warning
        annotations:
          summary: 'The {{ $labels.watchdog }} watchdog on {{ $labels.instance }} raised an alarm.'
          description: 'The node log and the runbook give the cause and the remedy.'
          runbook_url: https://github.com/holdfast-registry/holdfast/blob/main/docs/operations/troubleshooting.md#watchdog-alarms
      - alert: HoldfastElections
        expr: sum by (job) (increase(holdfast_takeovers_total[1h])) > 4
        labels:
          severity: warning
        annotations:
          summary: 'The leader changed {{ $value | humanize }} times in the last hour.'
          description: 'Unless you restarted nodes, look for a slow network, disk or CPU.'
          runbook_url: https://github.com/holdfast-registry/holdfast/blob/main/docs/operations/membership.md#leader-election-and-timeouts
      - alert: HoldfastLeaderUnheard
        expr: holdfast_raft_last_contact_seconds > 3
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} has had no contact with the leader for {{ $value | humanizeDuration }}.'
          description: 'Check the network between this node and the leader.'
          runbook_url: https://github.com/holdfast-registry/holdfast/blob/main/docs/operations/troubleshooting.md#a-node-is-not-ready
      - alert: HoldfastFollowerLags
        expr: holdfast_follower_lag_entries > 10000
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'Follower {{ $labels.peer }} is {{ $value }} log entries behind.'
          description: 'Check its log for a full or slow disk, and its distance from the leader. If it looks healthy and the lag keeps growing, restart it. A standby may need a faster link instead.'
          runbook_url: https://github.com/holdfast-registry/holdfast/blob/main/docs/operations/troubleshooting.md#watchdog-alarms
      - alert: HoldfastFollowerStale
        expr: max by (job, peer) (holdfast_follower_lag_seconds) > 60
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'Follower {{ $labels.peer }} lacks writes that were committed {{ $value | humanizeDuration }} ago.'
          description: 'It is down, unreachable, slow, or too distant for the write rate. A recovery from its data directory would lose those writes.'
          runbook_url: https://github.com/holdfast-registry/holdfast/blob/main/docs/operations/troubleshooting.md#a-follower-is-behind
      - alert: HoldfastSlowDisk
        expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(holdfast_log_append_seconds_bucket[5m]))) > 0.5
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'The p99 log append latency on {{ $labels.instance }} is {{ $value | humanizeDuration }}.'
          description: 'If the node is the leader, run "holdfast cluster transfer-leadership". Then repair its disk or replace the node.'
          runbook_url: https://github.com/holdfast-registry/holdfast/blob/main/docs/operations/troubleshooting.md#slow-disk
      - alert: HoldfastNoSnapshots
        # A node with a large state lets its log grow further.
        expr: holdfast_log_bytes_since_snapshot > 512 * 1024 * 1024 and holdfast_log_bytes_since_snapshot > 2 * holdfast_snapshot_due_bytes
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} has written {{ $value | humanize1024 }}B of log since its last snapshot.'
          description: 'Free space on the disk or repair it.'
          runbook_url: https://github.com/holdfast-registry/holdfast/blob/main/docs/operations/troubleshooting.md#watchdog-alarms
      - alert: HoldfastCorruptSnapshot
        expr: holdfast_snapshot_corrupt > 0
        labels:
          severity: critical
        annotations:
          summary: 'A snapshot on {{ $labels.instance }} is corrupt.'
          description: 'Check the disk. Do not stop the node until its log shows that it has taken a new snapshot.'
          runbook_url: https://github.com/holdfast-registry/holdfast/blob/main/docs/operations/troubleshooting.md#watchdog-alarms
      - alert: HoldfastErasureOverdue
        expr: holdfast_log_oldest_file_age_seconds > (holdfast_log_max_age_seconds > 0)
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'The oldest log segment or snapshot on {{ $labels.instance }} is {{ $value | humanizeDuration }} old, which exceeds --log-max-age.'
          description: 'Deleted data may still be on its disk. Check that the node reaches the leader, and can write snapshots.'
          runbook_url: https://github.com/holdfast-registry/holdfast/blob/main/docs/operations/erasure.md#old-files
      - alert: HoldfastSetAsideDirectories
        expr: holdfast_set_aside_directories > 0 and holdfast_log_max_age_seconds > 0
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} has before-N directories, which --log-max-age does not erase.'
          description: 'They hold the data from before a recovery or a loss of writes. Delete them from the data directory once you no longer need them.'
          runbook_url: https://github.com/holdfast-registry/holdfast/blob/main/docs/operations/erasure.md#old-files
      - alert: HoldfastOldBackup
        expr: time() - max by (job) (holdfast_backup_timestamp_seconds) > 26 * 3600
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: 'There is no backup from the last 26 hours.'
          description: 'Take one with "holdfast backup save FILE", and find out why the scheduled backups are failing.'
          runbook_url: https://github.com/holdfast-registry/holdfast/blob/main/docs/operations/backup-and-restore.md#schedule-backups
      - alert: HoldfastCertificateEnds
        # A short-lived certificate is not due until the last sixth of its validity.
        expr: (holdfast_certificate_end_timestamp_seconds > 0) - time() < 14 * 86400 unless on (job, instance) min by (job, instance) (holdfast_credential_renew_timestamp_seconds{kind=~"node|ca"}) > time()
        labels:
          severity: critical
        annotations:
          summary: 'The TLS certificate or CA of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}.'
          description: 'Renew the certificate with "holdfast cert issue --dir DIR --node ID --renew", or replace the CA.'
          runbook_url: https://github.com/holdfast-registry/holdfast/blob/main/docs/operations/security.md#certificate-rotation
      - alert: HoldfastRenew
        expr: max by (job, kind, name) (holdfast_credential_renew_timestamp_seconds) < time()
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: 'The {{ if eq $labels.kind "token" }}token{{ else }}certificate{{ end }} of {{ $labels.name }} expires soon.'
          description: '"holdfast cluster status" shows the expiry time and the command that renews it.'
          runbook_url: https://github.com/holdfast-registry/holdfast/blob/main/docs/operations/security.md#certificate-rotation
      - alert: HoldfastCallersUnknown
        expr: sum by (job) (rate(holdfast_grpc_calls_total{server="public", code="Unauthenticated"}[5m])) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'Nodes are rejecting calls that have no valid token or certificate.'
          description: 'A client token has expired or was revoked. The node logs record denied calls with the client address.'
          runbook_url: https://github.com/holdfast-registry/holdfast/blob/main/docs/operations/security.md#certificate-rotation
      - alert: HoldfastStateFull
        expr: holdfast_state_bytes / holdfast_state_quota_bytes > 0.8
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'The state on {{ $labels.instance }} uses {{ $value | humanizePercentage }} of its memory quota.'
          description: 'Prune finished jobs or give the nodes more memory. At the quota, new jobs are rejected.'
          runbook_url: https://github.com/holdfast-registry/holdfast/blob/main/docs/operations/troubleshooting.md#state-quota-exceeded
      - alert: HoldfastArchiveBehind
        expr: max by (job) (holdfast_archive_lag_seconds) > 300 or max by (job) (holdfast_archive_backlog_bytes / holdfast_state_quota_bytes) > 0.2
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: 'The archive is behind, and its backlog is filling the memory.'
          description: 'Run "holdfast archive status", and check the archiver and its database. At the quota, new jobs are rejected.'
          runbook_url: https://github.com/holdfast-registry/holdfast/blob/main/docs/operations/archive.md#what-it-guarantees
      - alert: HoldfastOutboxRelayDown
        expr: max by (job, outbox) (holdfast_outbox_last_report_seconds) > 60
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: 'No relay is delivering the rows of the outbox {{ $labels.outbox }}.'
          description: 'Run "holdfast outbox status", and check the relay and its database. Committed rows wait in the database.'
          runbook_url: https://github.com/holdfast-registry/holdfast/blob/main/docs/operations/outbox.md#monitoring
      - alert: HoldfastOutboxRelayFailing
        expr: max by (job, outbox) (holdfast_outbox_failing) == 1
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: 'The relay of the outbox {{ $labels.outbox }} keeps reporting an error.'
          description: 'Run "holdfast outbox status" for the error. The relay retries by itself.'
          runbook_url: https://github.com/holdfast-registry/holdfast/blob/main/docs/operations/outbox.md#monitoring
      - alert: HoldfastOutboxBehind
        expr: max by (job, outbox) (holdfast_outbox_lag_seconds) > 60
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: 'The oldest row of the outbox {{ $labels.outbox }} has waited {{ $value | humanizeDuration }}.'
          description: 'Run "holdfast outbox status". Either a quota delays rows, or the relay cannot keep up.'
          runbook_url: https://github.com/holdfast-registry/holdfast/blob/main/docs/operations/outbox.md#monitoring
      - alert: HoldfastOutboxRejectedRows
        expr: max by (job, outbox) (holdfast_outbox_rejected_rows) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: 'The outbox {{ $labels.outbox }} has {{ $value }} rejected rows, which have not taken effect.'
          description: 'Read their reasons in the table holdfast_outbox_rejected, then requeue or delete them.'
          runbook_url: https://github.com/holdfast-registry/holdfast/blob/main/docs/operations/outbox.md#rejected-rows
      - alert: HoldfastValueStoreFailing
        # An average, because a small probe can succeed between two uploads that fail.
        expr: avg_over_time(holdfast_value_store_up{operation!="delete"}[2m]) < 0.75
        for: 3m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} cannot {{ $labels.operation }} large values.'
          description: 'Run "holdfast cluster status" for the error of the value store. Jobs with large values are delayed.'
          runbook_url: https://github.com/holdfast-registry/holdfast/blob/main/docs/operations/value-store.md#when-the-store-fails
      - alert: HoldfastValueCleanupFailing
        expr: holdfast_value_store_up{operation="delete"} == 0
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} cannot delete expired values.'
          description: 'Run "holdfast cluster status" for the error of the value store. Jobs are unaffected, but the store keeps growing.'
          runbook_url: https://github.com/holdfast-registry/holdfast/blob/main/docs/operations/value-store.md#when-the-store-fails
      - alert: HoldfastOverloaded
        expr: rate(holdfast_proposer_overloaded_total[5m]) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} is rejecting writes because its proposal queue is full.'
          description: 'Check for a slow disk. Otherwise, clients are writing faster than the cluster can commit.'
          runbook_url: https://github.com/holdfast-registry/holdfast/blob/main/docs/operations/troubleshooting.md#calls-are-failing
      - alert: HoldfastCallsBreak
        expr: sum by (job, method, code) (rate(holdfast_grpc_calls_total{code=~"Internal|DataLoss"}[5m])) > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: '{{ $labels.method }} calls are failing with {{ $labels.code }}.'
          description: 'The node logs give the cause. Collect them with "holdfast debug FILE".'
          runbook_url: https://github.com/holdfast-registry/holdfast/blob/main/docs/operations/troubleshooting.md#calls-are-failing
      # Idle clients probe their node with DurabilityTier, which would dilute the ratio.
      - alert: HoldfastCallsRefused
        expr: sum by (job) (rate(holdfast_grpc_calls_total{server="public", code=~"Unknown|Unavailable"}[5m])) / sum by (job) (rate(holdfast_grpc_calls_total{server="public", method!="DurabilityTier"}[5m])) > 0.05
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: '{{ $value | humanizePercentage }} of calls fail with no leader or an unknown outcome.'
          description: 'Run "holdfast cluster status" to find the cause.'
          runbook_url: https://github.com/holdfast-registry/holdfast/blob/main/docs/operations/troubleshooting.md#calls-are-failing
      - alert: HoldfastWorkWaits
        expr: max by (job, kind) (holdfast_work_oldest_ready_seconds) > 3600
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'The oldest ready job of kind {{ $labels.kind }} has waited for {{ $value | humanizeDuration }}.'
          description: 'Start more workers for this kind, or find out why they claim no jobs: see "holdfast queue". Set the threshold of this alert to your acceptable queue latency.'
          runbook_url: https://github.com/holdfast-registry/holdfast/blob/main/docs/operations/troubleshooting.md#jobs-are-not-being-picked-up
      - alert: HoldfastBudgetExhausted
        expr: max by (job) (holdfast_budgets_exhausted) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'Job trees have exhausted their budgets, and wait until those are raised: {{ $value }}.'
          description: 'Run "holdfast cluster status" to find the jobs. Then raise each budget with "holdfast job budget ID --add UNIT=N", or cancel its jobs.'
          runbook_url: https://github.com/holdfast-registry/holdfast/blob/main/docs/operations/troubleshooting.md#a-budget-is-exhausted
      - alert: HoldfastReplayDiverged
        # A kind's series begins at 1, which increase() alone would miss.
        expr: sum by (job, kind) (increase(holdfast_replay_divergences_total[15m]) > 0 or (holdfast_replay_divergences_total > 0 unless holdfast_replay_divergences_total offset 15m))
        labels:
          severity: warning
        annotations:
          summary: 'Jobs of kind {{ $labels.kind }} have stopped, because their replay does not make the recorded calls.'
          description: 'Run "holdfast job list --code replay_diverged". If a deploy has changed the steps, roll it back, and the jobs recover by themselves.'
          runbook_url: https://github.com/holdfast-registry/holdfast/blob/main/docs/operations/troubleshooting.md#a-replay-diverges
      - alert: HoldfastReplayTimeout
        expr: sum by (job, kind) (increase(holdfast_replay_timeouts_total[15m]) > 0 or (holdfast_replay_timeouts_total > 0 unless holdfast_replay_timeouts_total offset 15m))
        labels:
          severity: warning
        annotations:
          summary: 'A job of kind {{ $labels.kind }} proceeded without a recorded call, and may have taken another path.'
          description: 'This is expected after a deploy that removes a step. Otherwise check the effects of the job, which has a warning in "holdfast job get".'
          runbook_url: https://github.com/holdfast-registry/holdfast/blob/main/docs/operations/troubleshooting.md#a-replay-times-out
      - alert: HoldfastFewFiles
        expr: process_open_fds{job="holdfast"} / process_max_fds{job="holdfast"} > 0.8
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its file descriptor limit.'
          description: 'Raise the limit (ulimit -n) or lower --max-connections.'
          runbook_url: https://github.com/holdfast-registry/holdfast/blob/main/docs/operations/troubleshooting.md#too-many-open-files
