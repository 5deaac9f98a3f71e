# What the alert rules say of clusters in trouble: promtool test rules alerts.test.yml
rule_files: [../contrib/prometheus-alerts.yml]
evaluation_interval: 30s

tests:
  # One cluster is gone, the other one is well: no figure of one may hide the other's.
  - interval: 30s
    input_series:
      - {series: 'up{job="nodesync", cluster="a", instance="a1"}', values: "1 0x20"}
      - {series: 'up{job="nodesync", cluster="a", instance="a2"}', values: "1 0x20"}
      - {series: 'up{job="nodesync", cluster="b", instance="b1"}', values: "1x21"}
    alert_rule_test:
      - {alertname: NodeSyncClusterDown, eval_time: 30s}
      - alertname: NodeSyncClusterDown
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: critical, cluster: a}
            exp_annotations: {summary: "a: no node answers"}
      - {alertname: NodeSyncNoTargets, eval_time: 10m}

  # Without the label there is one cluster. A node that is down is no reason to wake anybody.
  - interval: 30s
    input_series:
      - {series: 'up{job="nodesync", instance="a1"}', values: "0x21"}
      - {series: 'up{job="nodesync", instance="a2"}', values: "1x21"}
      - {series: 'nodesync_quorum_alive{instance="a2"}', values: "1x10 0x10"}
      - {series: 'nodesync_leader_id{instance="a2"}', values: "5001x10 0x10"}
    alert_rule_test:
      - {alertname: NodeSyncClusterDown, eval_time: 10m}
      - {alertname: NodeSyncNoMajority, eval_time: 5m}
      - alertname: NodeSyncNodeDown
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: warning, job: nodesync, instance: a1}
            exp_annotations:
              summary: "a1 does not answer"
              description: "The others go on as long as they are a majority. Start the node, or replace it."
      - alertname: NodeSyncNoMajority
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: "no majority of the members is alive, strong commands are refused"

  # A disk fills up. Its warning goes on when one condition replaces the other.
  - interval: 30s
    input_series:
      - {series: 'nodesync_condition{instance="a1", kind="disk_low", severity="warning"}', values: "1x7 0x13"}
      - {series: 'nodesync_condition{instance="a1", kind="disk_reserve_reached", severity="degraded"}', values: "0x7 1x13"}
      - {series: 'nodesync_condition{instance="a1", kind="no_disk_space", severity="critical"}', values: "0x7 1x13"}
    alert_rule_test:
      - {alertname: NodeSyncNoDiskSpace, eval_time: 3m}
      - alertname: NodeSyncNoDiskSpace
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations: {summary: "Writes that add data are refused: delete keys, or add disk space"}
      - alertname: NodeSyncDiskNearlyFull
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, instance: a1}
            exp_annotations: {summary: "a1 is low on disk space: see nodesync_disk_headroom_bytes"}

  # Nothing is watched any more.
  - interval: 30s
    input_series: []
    alert_rule_test:
      - alertname: NodeSyncNoTargets
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: critical, job: nodesync}
            exp_annotations:
              summary: "Prometheus knows no target of the job nodesync: nothing is watched"

  # Majority and leader of one cluster are lost, while the other one has both.
  - interval: 30s
    input_series:
      - {series: 'nodesync_quorum_alive{cluster="a", instance="a1"}', values: "0x10"}
      - {series: 'nodesync_quorum_alive{cluster="b", instance="b1"}', values: "1x10"}
      - {series: 'nodesync_leader_id{cluster="a", instance="a1"}', values: "0x10"}
      - {series: 'nodesync_leader_id{cluster="b", instance="b1"}', values: "5002x10"}
    alert_rule_test:
      - alertname: NodeSyncNoMajority
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: critical, cluster: a}
            exp_annotations:
              summary: "a: no majority of the members is alive, strong commands are refused"
      - alertname: NodeSyncNoLeader
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: critical, cluster: a}
            exp_annotations:
              summary: "a: there is no leader, strong commands are refused"

  # Backups every hour: a1 has never made one, a2 makes none any more, a3 is well, a4 has no plan.
  - interval: 10m
    input_series:
      - {series: 'nodesync_backup_interval_seconds{instance="a1"}', values: "3600x30"}
      - {series: 'nodesync_backup_interval_seconds{instance="a2"}', values: "3600x30"}
      - {series: 'nodesync_backup_interval_seconds{instance="a3"}', values: "3600x30"}
      - {series: 'nodesync_backup_age_seconds{instance="a1"}', values: "-1x30"}
      - {series: 'nodesync_backup_age_seconds{instance="a2"}', values: "0+600x30"}
      - {series: 'nodesync_backup_age_seconds{instance="a3"}', values: "1800x30"}
      - {series: 'nodesync_uptime_seconds{instance="a1"}', values: "0+600x30"}
      - {series: 'nodesync_uptime_seconds{instance="a2"}', values: "900000+600x30"}
      - {series: 'nodesync_uptime_seconds{instance="a3"}', values: "900000+600x30"}
      - {series: 'nodesync_uptime_seconds{instance="a4"}', values: "900000+600x30"}
    alert_rule_test:
      - {alertname: NodeSyncBackupOld, eval_time: 2h}
      - alertname: NodeSyncBackupOld
        eval_time: 3h
        exp_alerts:
          - exp_labels: {severity: warning, instance: a1}
            exp_annotations: {summary: "a1 has missed two backups: its log says why"}
          - exp_labels: {severity: warning, instance: a2}
            exp_annotations: {summary: "a2 has missed two backups: its log says why"}

  # Groups 2 and 3 are gone with all their nodes. Only group 2 owns slots.
  - interval: 30s
    input_series:
      - {series: 'nodesync_groups_known{cluster="a", instance="a1"}', values: "3x10"}
      - {series: 'nodesync_group_info{cluster="a", instance="a1", raft_group="1"}', values: "1x10"}
      - {series: 'nodesync_group_serving{cluster="a", instance="a1", raft_group="1"}', values: "1x10"}
      - {series: 'nodesync_group_serving{cluster="a", instance="a1", raft_group="2"}', values: "0x10"}
      - {series: 'nodesync_group_serving{cluster="a", instance="a1", raft_group="3"}', values: "0x10"}
      - {series: 'nodesync_group_slots{cluster="a", instance="a1", raft_group="1"}', values: "8192x10"}
      - {series: 'nodesync_group_slots{cluster="a", instance="a1", raft_group="2"}', values: "8192x10"}
      - {series: 'nodesync_group_slots{cluster="a", instance="a1", raft_group="3"}', values: "0x10"}
    alert_rule_test:
      - alertname: NodeSyncGroupDown
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: critical, cluster: a, raft_group: "2"}
            exp_annotations:
              summary: "a: group 2 does not serve, commands for its slots are refused"
      - {alertname: NodeSyncGroupUnreachable, eval_time: 2m}

  # Group 2 has lost its majority, and its survivor hears nobody. Group 1 must not hide that.
  - interval: 30s
    input_series:
      - {series: 'nodesync_groups_known{cluster="a", instance="a1"}', values: "3x10"}
      - {series: 'nodesync_group_info{cluster="a", instance="a1", raft_group="1"}', values: "1x10"}
      - {series: 'nodesync_quorum_alive{cluster="a", instance="a1"}', values: "1x10"}
      - {series: 'nodesync_leader_id{cluster="a", instance="a1"}', values: "5002x10"}
      - {series: 'nodesync_slots_restored_empty{cluster="a", instance="a1"}', values: "300x10"}
      - {series: 'nodesync_group_serving{cluster="a", instance="a1", raft_group="1"}', values: "1x10"}
      - {series: 'nodesync_groups_known{cluster="a", instance="a4"}', values: "3x10"}
      - {series: 'nodesync_group_info{cluster="a", instance="a4", raft_group="2"}', values: "1x10"}
      - {series: 'nodesync_quorum_alive{cluster="a", instance="a4"}', values: "0x10"}
      - {series: 'nodesync_leader_id{cluster="a", instance="a4"}', values: "0x10"}
      - {series: 'nodesync_slots_restored_empty{cluster="a", instance="a4"}', values: "0x10"}
      - {series: 'nodesync_group_serving{cluster="a", instance="a4", raft_group="1"}', values: "0x10"}
      - {series: 'nodesync_campaigns_total{cluster="a", instance="a4", cause="timeout"}', values: "0+5x10"}
    alert_rule_test:
      - alertname: NodeSyncNoMajority
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: critical, cluster: a, raft_group: "2"}
            exp_annotations:
              summary: "a: group 2: no majority of the members is alive, strong commands are refused"
      - alertname: NodeSyncNoLeader
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: critical, cluster: a, raft_group: "2"}
            exp_annotations:
              summary: "a: group 2: there is no leader, strong commands are refused"
      - alertname: NodeSyncManyElections
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: warning, cluster: a, raft_group: "2"}
            exp_annotations:
              summary: "a: group 2: elections follow each other: look at nodesync_campaigns_total, the network and the disks"
      - alertname: NodeSyncGroupUnreachable
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: warning, cluster: a, instance: a4, raft_group: "1"}
            exp_annotations:
              summary: "a4 does not reach group 1, which serves other nodes"
      - alertname: NodeSyncSlotsRestoredEmpty
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: warning, cluster: a, raft_group: "1"}
            exp_annotations:
              summary: "a: group 1: 300 slots came back empty from a backup: see nodesync status"

  # A cluster of one group has no label for it, and one alert for a lost majority.
  - interval: 30s
    input_series:
      - {series: 'nodesync_groups_known{instance="a1"}', values: "1x10"}
      - {series: 'nodesync_group_info{instance="a1", raft_group="1"}', values: "1x10"}
      - {series: 'nodesync_group_serving{instance="a1", raft_group="1"}', values: "0x10"}
      - {series: 'nodesync_group_slots{instance="a1", raft_group="1"}', values: "16384x10"}
      - {series: 'nodesync_quorum_alive{instance="a1"}', values: "0x10"}
    alert_rule_test:
      - {alertname: NodeSyncGroupDown, eval_time: 2m}
      - alertname: NodeSyncNoMajority
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: "no majority of the members is alive, strong commands are refused"

  # Group 3 waits for a decision. In group 2 only a member that lags has such a transaction.
  - interval: 30s
    input_series:
      - {series: 'nodesync_group_info{instance="a1", raft_group="2"}', values: "1x10"}
      - {series: 'nodesync_groups_known{instance="a1"}', values: "2x10"}
      - {series: 'nodesync_transactions_in_doubt{instance="a1"}', values: "1x10"}
      - {series: 'nodesync_group_info{instance="a2", raft_group="2"}', values: "1x10"}
      - {series: 'nodesync_groups_known{instance="a2"}', values: "2x10"}
      - {series: 'nodesync_transactions_in_doubt{instance="a2"}', values: "0x10"}
      - {series: 'nodesync_group_info{instance="b1", raft_group="3"}', values: "1x10"}
      - {series: 'nodesync_groups_known{instance="b1"}', values: "2x10"}
      - {series: 'nodesync_transactions_in_doubt{instance="b1"}', values: "0 4x9"}
    alert_rule_test:
      - {alertname: NodeSyncTransactionsInDoubt, eval_time: 30s}
      - alertname: NodeSyncTransactionsInDoubt
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: critical, raft_group: "3"}
            exp_annotations: {summary: "group 3 keeps keys locked for transactions in doubt: see nodesync status"}

  # Conditions without rules of their own.
  - interval: 1m
    input_series:
      - {series: 'nodesync_condition{instance="a", kind="damaged_keys", severity="critical"}', values: "1x20"}
      - {series: 'nodesync_condition{instance="a", kind="state_damaged", severity="degraded"}', values: "1x20"}
      - {series: 'nodesync_condition{instance="a", kind="source_down", severity="degraded"}', values: "1x20"}
      - {series: 'nodesync_condition{instance="a", kind="disk_damage", severity="warning"}', values: "1x20"}
      - {series: 'nodesync_condition{instance="a", kind="maxdisk_low", severity="warning"}', values: "1x20"}
      - {series: 'nodesync_condition{instance="a", kind="maintenance", severity="warning"}', values: "1x20"}
      - {series: 'nodesync_condition{instance="a", kind="resident_memory_high", severity="warning"}', values: "1x20"}
    alert_rule_test:
      - alertname: NodeSyncResidentMemoryHigh
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, kind: resident_memory_high}
            exp_annotations: {summary: "a has over 90 % of its process's memory resident"}
      - alertname: NodeSyncCriticalCondition
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: critical, instance: a, kind: damaged_keys}
            exp_annotations: {summary: "a reports damaged_keys: nodesync status names the remedy"}
      - alertname: NodeSyncDegradedCondition
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, kind: state_damaged}
            exp_annotations: {summary: "a reports state_damaged: nodesync status names the remedy"}
          - exp_labels: {severity: warning, instance: a, kind: source_down}
            exp_annotations: {summary: "a reports source_down: nodesync status names the remedy"}
      - alertname: NodeSyncWarningCondition
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, kind: disk_damage}
            exp_annotations: {summary: "a reports disk_damage: nodesync status names the remedy"}
          - exp_labels: {severity: warning, instance: a, kind: maxdisk_low}
            exp_annotations: {summary: "a reports maxdisk_low: nodesync status names the remedy"}
