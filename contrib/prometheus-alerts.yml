# Alert rules for Prometheus. docs/reference/metrics.md explains the figures. The job is `nodesync`. Several
# clusters need a label `cluster` each, on their targets; with one cluster it may be missing.
# In a cluster of several groups, alerts about one group have its number in the label `raft_group`.
groups:
  - name: nodesync
    rules:
      # 1 for each node, with the label `raft_group` if its cluster has several groups.
      - record: instance:nodesync_group:info
        expr: >
          (nodesync_group_info and ignoring (raft_group) nodesync_groups_known > 1)
          or ignoring (raft_group) (0 * nodesync_quorum_alive + 1)
      # A node that is down tells nothing, and rules about its figures are silent.
      - alert: NodeSyncClusterDown
        expr: max by (cluster) (up{job="nodesync"}) == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ with $labels.cluster }}{{ . }}: {{ end }}no node answers"
      - alert: NodeSyncNoTargets
        expr: absent(up{job="nodesync"})
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus knows no target of the job nodesync: nothing is watched"
      - alert: NodeSyncNodeDown
        expr: up{job="nodesync"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          description: "The others go on as long as they are a majority. Start the node, or replace it."
      - alert: NodeSyncNoMajority
        expr: >
          max by (cluster, raft_group) (
            nodesync_quorum_alive * ignoring (raft_group) group_left (raft_group) instance:nodesync_group:info
          ) == 0
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: "{{ with $labels.cluster }}{{ . }}: {{ end }}{{ with $labels.raft_group }}group {{ . }}: {{ end }}no majority of the members is alive, strong commands are refused"
      - alert: NodeSyncNoLeader
        expr: >
          max by (cluster, raft_group) (
            nodesync_leader_id * ignoring (raft_group) group_left (raft_group) instance:nodesync_group:info
          ) == 0
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: "{{ with $labels.cluster }}{{ . }}: {{ end }}{{ with $labels.raft_group }}group {{ . }}: {{ end }}there is no leader, strong commands are refused"
      # If all nodes of a group are down, only the other groups can tell.
      - alert: NodeSyncGroupDown
        expr: >
          max by (cluster, raft_group) (nodesync_group_serving and ignoring (raft_group) nodesync_groups_known > 1) == 0
          and max by (cluster, raft_group) (nodesync_group_slots) > 0
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: "{{ with $labels.cluster }}{{ . }}: {{ end }}group {{ $labels.raft_group }} does not serve, commands for its slots are refused"
      - alert: NodeSyncGroupUnreachable
        expr: >
          nodesync_group_serving == 0
          and on (cluster, raft_group) max by (cluster, raft_group) (nodesync_group_serving) == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not reach group {{ $labels.raft_group }}, which serves other nodes"
      - alert: NodeSyncSlotsRestoredEmpty
        expr: >
          max by (cluster, raft_group) (
            nodesync_slots_restored_empty * ignoring (raft_group) group_left (raft_group) instance:nodesync_group:info
          ) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ with $labels.cluster }}{{ . }}: {{ end }}{{ with $labels.raft_group }}group {{ . }}: {{ end }}{{ $value }} slots came back empty from a backup: see nodesync status"
      # The minimum: a member that lags still has transactions that the others have finished.
      - alert: NodeSyncTransactionsInDoubt
        expr: >
          min by (cluster, raft_group) (
            nodesync_transactions_in_doubt * ignoring (raft_group) group_left (raft_group) instance:nodesync_group:info
          ) > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ with $labels.cluster }}{{ . }}: {{ end }}group {{ $labels.raft_group }} keeps keys locked for transactions in doubt: see nodesync status"
      - alert: NodeSyncManyElections
        expr: >
          sum by (cluster, raft_group) (
            sum without (cause) (increase(nodesync_campaigns_total{cause!="transfer"}[15m]))
            * ignoring (raft_group) group_left (raft_group) instance:nodesync_group:info
          ) > 5
        labels: {severity: warning}
        annotations:
          summary: "{{ with $labels.cluster }}{{ . }}: {{ end }}{{ with $labels.raft_group }}group {{ . }}: {{ end }}elections follow each other: look at nodesync_campaigns_total, the network and the disks"
      - alert: NodeSyncBehind
        expr: nodesync_lag_seconds > 5
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is behind the leader"
      - alert: NodeSyncDiskFull
        expr: nodesync_disk_full == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has a full disk"
      - alert: NodeSyncNoDiskSpace
        expr: max by (cluster) (nodesync_condition{kind="no_disk_space"}) == 1
        labels: {severity: critical}
        annotations:
          summary: "Writes that add data are refused: delete keys, or add disk space"
      - alert: NodeSyncDiskNearlyFull
        expr: max without (kind, severity) (nodesync_condition{kind=~"disk_low|disk_reserve_reached|snapshot_failed"}) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is low on disk space: see nodesync_disk_headroom_bytes"
      # The severity is that of the condition: a warning before the expiry, critical after it.
      - alert: NodeSyncCertificate
        expr: nodesync_condition{kind=~"certificate_expiring|certificate_expired"} == 1
        annotations:
          summary: "The certificate of {{ $labels.instance }} expires within 14 days, or has expired"
      - alert: NodeSyncPasswordWaived
        expr: nodesync_condition{kind="password_waived"} == 1
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has a password, but serves clients without it"
      - alert: NodeSyncIndexesTooLarge
        expr: nodesync_condition{kind="indexes_too_large"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Queries fail at {{ $labels.instance }}: its indexes do not fit into maxmemory"
      - alert: NodeSyncIndexFailed
        expr: nodesync_condition{kind="index_failed"} == 1
        labels: {severity: critical}
        annotations:
          summary: "An index has failed at {{ $labels.instance }}: see its log"
      - alert: NodeSyncMemoryFull
        expr: nodesync_memory_full == 1
        labels: {severity: critical}
        annotations:
          summary: "Writes that add data are refused: memory is full"
      - alert: NodeSyncMemoryNearlyFull
        expr: nodesync_memory_max_bytes > 0 and nodesync_memory_used_bytes / nodesync_memory_max_bytes > 0.85
          unless nodesync_keys_evictable > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses more than 85 % of its memory for data"
      - alert: NodeSyncResidentMemoryHigh
        expr: nodesync_condition{kind="resident_memory_high"} == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has over 90 % of its process's memory resident"
      - alert: NodeSyncClock
        expr: nodesync_clock_trusted == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The clock of {{ $labels.instance }} differs from the others'"
      - alert: NodeSyncSlowDisk
        expr: >
          rate(nodesync_stage_duration_seconds_sum{stage="sync"}[5m])
          / rate(nodesync_stage_duration_seconds_count{stage="sync"}[5m]) > 0.05
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The log of {{ $labels.instance }} takes more than 50 ms to sync"
      - alert: NodeSyncWrongPasswords
        expr: increase(nodesync_acl_denied_total[5m]) > 20
        labels: {severity: warning}
        annotations:
          summary: "Somebody guesses the password of {{ $labels.instance }}, or a client has an old one"
      - alert: NodeSyncBackupOld
        # The age is -1 until the first backup since the start has succeeded.
        expr: >
          (nodesync_backup_age_seconds >= 0 or nodesync_uptime_seconds)
          > 2 * nodesync_backup_interval_seconds + 600
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has missed two backups: its log says why"
      - alert: NodeSyncArchiveBehind
        expr: nodesync_condition{kind="archive_behind"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} sees the archive fall behind: recent writes cannot be restored"
      - alert: NodeSyncArchiveFailing
        expr: nodesync_archive_up == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot use the archive: its log says why"
      - alert: NodeSyncArchiveIncomplete
        expr: nodesync_archive_restorable == 0
        for: 1h
        labels: {severity: critical}
        annotations:
          summary: "The archive of {{ $labels.instance }} has no snapshot for its latest entries"
      - alert: NodeSyncArchiveGap
        expr: nodesync_condition{kind="archive_gap"} == 1
        labels: {severity: warning}
        annotations:
          summary: "The archive of {{ $labels.instance }} has a gap: some past states cannot be restored"
      # All other conditions, also those of later releases. The exceptions have their own rules above, or follow from
      # an operator's command.
      - alert: NodeSyncCriticalCondition
        expr: >
          nodesync_condition{severity="critical",
          kind!~"no_majority|group_down|memory_full|no_disk_space|indexes_too_large",
          kind!~"index_failed|transactions_in_doubt|certificate_expired"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} reports {{ $labels.kind }}: nodesync status names the remedy"
      - alert: NodeSyncDegradedCondition
        expr: >
          nodesync_condition{severity="degraded",
          kind!~"no_leader|disk_full|snapshot_failed|clock_skew|source_copying",
          kind!~"slots_restored_empty|archive_behind"} == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} reports {{ $labels.kind }}: nodesync status names the remedy"
      - alert: NodeSyncWarningCondition
        expr: >
          nodesync_condition{severity="warning",
          kind!~"archive_failing|archive_incomplete|archive_gap|disk_reserve_reached|disk_low",
          kind!~"flush_undoable|certificate_expiring|password_waived|indexes_building|frequent_elections",
          kind!~"maintenance|resident_memory_high"} == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} reports {{ $labels.kind }}: nodesync status names the remedy"
