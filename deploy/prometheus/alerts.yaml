# Alerts for a Holdfast cluster. They expect that its nodes are scraped as the job
# "holdfast"; several clusters need a label of their own in each "by (job)".
# docs/reference/metrics.md explains the metrics.
groups:
  - name: holdfast
    rules:
      - alert: HoldfastNodeDown
        # A node that ends again and again answers now and then.
        expr: avg_over_time(up{job="holdfast"}[3m]) < 0.5
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} does not answer, or only now and then.'
          description: 'The last lines of its log say why it ended. Mend that, and start it with its data folder. If the folder is lost, replace the node.'
          runbook_url: https://github.com/holdfast-registry/holdfast/blob/main/docs/operations/troubleshooting.md#when-a-node-ends
      - alert: HoldfastRestarts
        expr: changes(process_start_time_seconds{job="holdfast"}[30m]) > 3
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} was started {{ $value }} times within half an hour.'
          description: 'The last lines of its log before each start say why it ended: often its disk is full.'
          runbook_url: https://github.com/holdfast-registry/holdfast/blob/main/docs/operations/troubleshooting.md#when-a-node-ends
      - alert: HoldfastNoLeader
        # When no node answers, there is nothing to sum.
        expr: (sum by (job) (holdfast_raft_leader) or 0 * sum by (job) (up{job="holdfast"}) or 0 * absent(up{job="holdfast"})) != 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: '{{ $value }} nodes lead, and one should.'
          description: 'Nothing is written without a leader. Start the nodes that are away: a majority is needed. If all run, see whether Prometheus may still read /metrics: its token may have ended.'
          runbook_url: https://github.com/holdfast-registry/holdfast/blob/main/docs/operations/troubleshooting.md#no-majority
      - alert: HoldfastNotReady
        expr: holdfast_ready == 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} answers no linearizable reads.'
          description: '/readyz and the log of the node say what it waits for. Do not restart it for that.'
          runbook_url: https://github.com/holdfast-registry/holdfast/blob/main/docs/operations/troubleshooting.md#watch-its-health
      - alert: HoldfastFewVoters
        expr: max by (job) (holdfast_raft_voters) < 3
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: 'The cluster has {{ $value }} voters, and may lose none.'
          description: 'Let nodes in until there are three: holdfast cluster add.'
          runbook_url: https://github.com/holdfast-registry/holdfast/blob/main/docs/operations/troubleshooting.md#replace-a-node
      - alert: HoldfastAlarm
        expr: increase(holdfast_watchdog_alarms_total[10m]) > 0
        labels:
          severity: warning
        annotations:
          summary: 'The watchdog {{ $labels.watchdog }} of {{ $labels.instance }} raised an alarm.'
          description: 'The log of the node says what to do, and so does the table of alarms.'
          runbook_url: https://github.com/holdfast-registry/holdfast/blob/main/docs/operations/troubleshooting.md#alarms
      - alert: HoldfastElections
        expr: sum by (job) (increase(holdfast_takeovers_total[1h])) > 4
        labels:
          severity: warning
        annotations:
          summary: 'The leader changed {{ $value | humanize }} times within an hour.'
          description: 'Unless you restarted nodes: look for a slow network, disk or processor.'
          runbook_url: https://github.com/holdfast-registry/holdfast/blob/main/docs/operations/troubleshooting.md#time-outs
      - alert: HoldfastLeaderUnheard
        expr: holdfast_raft_last_contact_seconds > 3
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} has not heard the leader for {{ $value | humanizeDuration }}.'
          description: 'Look at the network between this node and the leader.'
          runbook_url: https://github.com/holdfast-registry/holdfast/blob/main/docs/operations/troubleshooting.md#watch-its-health
      - alert: HoldfastFollowerLags
        expr: holdfast_follower_lag_entries > 10000
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.peer }} has yet to apply {{ $value }} log entries.'
          description: 'See in the log of that node whether its disk is full or slow. If disk and log are well and the number grows, restart the node.'
          runbook_url: https://github.com/holdfast-registry/holdfast/blob/main/docs/operations/troubleshooting.md#alarms
      - alert: HoldfastSlowDisk
        expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(holdfast_log_append_seconds_bucket[5m]))) > 0.5
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'Writes of {{ $labels.instance }} to its disk take {{ $value | humanizeDuration }}.'
          description: 'While the node leads, hand over: holdfast cluster transfer-leadership. Then mend its disk or replace the node.'
          runbook_url: https://github.com/holdfast-registry/holdfast/blob/main/docs/operations/troubleshooting.md#trouble-with-a-disk
      - alert: HoldfastNoSnapshots
        expr: holdfast_log_bytes_since_snapshot > 512 * 1024 * 1024
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} has written {{ $value | humanize1024 }}B of log since its last snapshot.'
          description: 'Make room on the disk, or mend it. Raise the threshold if you have raised --snapshot-bytes.'
          runbook_url: https://github.com/holdfast-registry/holdfast/blob/main/docs/operations/troubleshooting.md#alarms
      - alert: HoldfastCorruptSnapshot
        expr: holdfast_snapshot_corrupt > 0
        labels:
          severity: critical
        annotations:
          summary: 'A snapshot of {{ $labels.instance }} cannot be read.'
          description: 'Check the disk. Do not stop the node before its log says that it took a new snapshot.'
          runbook_url: https://github.com/holdfast-registry/holdfast/blob/main/docs/operations/troubleshooting.md#alarms
      - alert: HoldfastOldBackup
        expr: time() - max by (job) (holdfast_backup_timestamp_seconds) > 26 * 3600
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: 'The newest backup is older than a day, or there is none.'
          description: 'Save one, and see why the regular ones fail: holdfast backup save FILE.'
          runbook_url: https://github.com/holdfast-registry/holdfast/blob/main/docs/operations/troubleshooting.md#backups
      - alert: HoldfastCertificateEnds
        # A certificate for hours is renewed in the last sixth of its life.
        expr: (holdfast_certificate_end_timestamp_seconds > 0) - time() < 14 * 86400 unless on (job, instance) min by (job, instance) (holdfast_credential_renew_timestamp_seconds{kind=~"node|ca"}) > time()
        labels:
          severity: critical
        annotations:
          summary: 'The certificate of {{ $labels.instance }}, or its CA, ends in {{ $value | humanizeDuration }}.'
          description: 'Renew it: holdfast cert issue --dir FOLDER --node ID --renew.'
          runbook_url: https://github.com/holdfast-registry/holdfast/blob/main/docs/operations/security.md#renew-and-take-back
      - alert: HoldfastRenew
        expr: max by (job, kind, name) (holdfast_credential_renew_timestamp_seconds) < time()
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: 'The {{ if eq $labels.kind "token" }}token{{ else }}certificate{{ end }} of {{ $labels.name }} ends soon.'
          description: 'Renew it: "holdfast cluster status" says when it ends, and the command.'
          runbook_url: https://github.com/holdfast-registry/holdfast/blob/main/docs/operations/security.md#renew-and-take-back
      - alert: HoldfastCallersUnknown
        expr: sum by (job) (rate(holdfast_grpc_calls_total{server="public", code="Unauthenticated"}[5m])) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'Nodes refuse calls, because the caller has no valid token or certificate.'
          description: 'The token of a program has ended, or was revoked. The log names its address: "a call was denied".'
          runbook_url: https://github.com/holdfast-registry/holdfast/blob/main/docs/operations/security.md#renew-and-take-back
      - alert: HoldfastStateFull
        expr: holdfast_state_bytes / holdfast_state_quota_bytes > 0.8
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'The state takes {{ $value | humanizePercentage }} of its quota on {{ $labels.instance }}.'
          description: 'Prune ended processes, or give the nodes more memory. At the quota new processes are refused.'
          runbook_url: https://github.com/holdfast-registry/holdfast/blob/main/docs/operations/troubleshooting.md#a-full-state
      - alert: HoldfastOverloaded
        expr: rate(holdfast_proposer_overloaded_total[5m]) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} refuses writes, because too many wait.'
          description: 'See whether its disk is slow. If not, clients write more than the cluster can order.'
          runbook_url: https://github.com/holdfast-registry/holdfast/blob/main/docs/operations/troubleshooting.md#trouble-with-a-disk
      - alert: HoldfastCallsBreak
        expr: sum by (job, method, code) (rate(holdfast_grpc_calls_total{code=~"Internal|DataLoss"}[5m])) > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: 'Calls of {{ $labels.method }} end as {{ $labels.code }}.'
          description: 'The logs of the nodes say why. Pack them: holdfast debug FILE.'
          runbook_url: https://github.com/holdfast-registry/holdfast/blob/main/docs/operations/troubleshooting.md#watch-its-health
      - alert: HoldfastCallsRefused
        expr: sum by (job) (rate(holdfast_grpc_calls_total{server="public", code=~"Unknown|Unavailable"}[5m])) / sum by (job) (rate(holdfast_grpc_calls_total{server="public"}[5m])) > 0.05
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: '{{ $value | humanizePercentage }} of all calls find no leader or end in doubt.'
          description: 'holdfast cluster status says what is wrong.'
          runbook_url: https://github.com/holdfast-registry/holdfast/blob/main/docs/operations/troubleshooting.md#watch-its-health
      - alert: HoldfastWorkWaits
        expr: max by (job, kind) (holdfast_work_oldest_ready_seconds) > 3600
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: 'Work of the kind {{ $labels.kind }} has been ready for {{ $value | humanizeDuration }}.'
          description: 'Start more workers for it, or see why they take none: holdfast queue. Set the time to what your work may wait.'
          runbook_url: https://github.com/holdfast-registry/holdfast/blob/main/docs/operations/troubleshooting.md#watch-its-health
      - alert: HoldfastFewFiles
        expr: process_open_fds{job="holdfast"} / process_max_fds{job="holdfast"} > 0.8
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} has opened {{ $value | humanizePercentage }} of the files that it may open.'
          description: 'Raise its limit (ulimit -n), or lower --max-connections.'
          runbook_url: https://github.com/holdfast-registry/holdfast/blob/main/docs/operations/troubleshooting.md#watch-its-health
