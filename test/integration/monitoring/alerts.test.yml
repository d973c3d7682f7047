# Unit tests of the alerting rules, for `promtool test rules`. A value is sampled every minute, and `1x20` repeats it for 20 minutes.
# Each check lists all alerts of that name, so the other series of a test are cases that must not fire.
rule_files: [../../../deploy/monitoring/alerts.yml]
evaluation_interval: 1m

tests:
  - name: a node is down, another restarts quickly, and another job is down
    interval: 1m
    external_labels: { tidemark_docs_url: "https://git.example.com/tidemark/" }
    input_series:
      - series: 'up{cluster="a", instance="n1", job="tidemark"}'
        values: 1 0x9
      - series: 'up{cluster="a", instance="n2", job="tidemark"}'
        values: 1 1 0 1x9
      - series: 'up{cluster="a", instance="web", job="web"}'
        values: 0x9
    alert_rule_test:
      - { alertname: TidemarkNodeDown, eval_time: 1m, exp_alerts: [] }
      - alertname: TidemarkNodeDown
        eval_time: 2m
        exp_alerts:
          - exp_labels: { severity: critical, cluster: a, instance: n1, job: tidemark }
            exp_annotations:
              summary: Prometheus cannot scrape node n1.
              runbook_url: https://git.example.com/tidemark/docs/operations/cluster-alerts.md#node-down

  - name: a node has a full disk, and another is only under-replicated
    interval: 1m
    input_series:
      - series: 'tidemark_node_problem{cluster="a", instance="n1", code="DISK_FULL"}'
        values: 1x3 stale
      - series: 'tidemark_node_problem{cluster="a", instance="n2", code="UNDER_REPLICATED"}'
        values: 1x9
    alert_rule_test:
      - { alertname: TidemarkNodeUnhealthy, eval_time: 0m, exp_alerts: [] }
      - alertname: TidemarkNodeUnhealthy
        eval_time: 1m
        exp_alerts:
          - exp_labels: { severity: critical, cluster: a, instance: n1, code: DISK_FULL }
            exp_annotations:
              summary: Node n1 reports DISK_FULL.
              runbook_url: docs/operations/cluster-alerts.md#node-unhealthy
      - { alertname: TidemarkNodeUnhealthy, eval_time: 4m, exp_alerts: [] }

  - name: a node stays degraded, and another is readmitted quickly
    interval: 1m
    input_series:
      - series: 'tidemark_cluster_degraded_node{cluster="a", instance="n1", node="2", cause="slow-disk"}'
        values: 1x9
      - series: 'tidemark_cluster_degraded_node{cluster="a", instance="n2", node="2", cause="slow-disk"}'
        values: 1x9
      - series: 'tidemark_node_problem{cluster="a", instance="n2", code="NODE_DEGRADED"}'
        values: 1x9
      - series: 'tidemark_cluster_degraded_node{cluster="b", instance="n1", node="3", cause="unreachable"}'
        values: 1 stale
    alert_rule_test:
      - { alertname: TidemarkNodeUnhealthy, eval_time: 1m, exp_alerts: [] }
      - { alertname: TidemarkNodeDegraded, eval_time: 0m, exp_alerts: [] }
      - alertname: TidemarkNodeDegraded
        eval_time: 1m
        exp_alerts:
          - exp_labels: { severity: warning, cluster: a, node: "2", cause: slow-disk }
            exp_annotations:
              summary: Node 2 is degraded (slow-disk), and the other nodes do its work.
              runbook_url: docs/operations/cluster-alerts.md#degraded-node

  - name: every node reports the same offline partitions
    interval: 1m
    input_series:
      - series: 'tidemark_cluster_offline_partitions{cluster="a", instance="n1"}'
        values: 2x9
      - series: 'tidemark_cluster_offline_partitions{cluster="a", instance="n2"}'
        values: 2x9
      - series: 'tidemark_cluster_offline_partitions{cluster="b", instance="n1"}'
        values: 0x9
    alert_rule_test:
      - { alertname: TidemarkPartitionsOffline, eval_time: 0m, exp_alerts: [] }
      - alertname: TidemarkPartitionsOffline
        eval_time: 1m
        exp_alerts:
          - exp_labels: { severity: critical, cluster: a }
            exp_annotations:
              summary: 2 partitions have no leader.
              runbook_url: docs/operations/cluster-alerts.md#offline-partitions

  - name: one node has lost records, and another has salvaged some
    interval: 1m
    input_series:
      - series: 'tidemark_partitions_with_lost_records{cluster="a", instance="n1"}'
        values: 0 2x8
      - series: 'tidemark_salvaged_files{cluster="a", instance="n2"}'
        values: 0 3x8
    alert_rule_test:
      - { alertname: TidemarkRecordsLost, eval_time: 0m, exp_alerts: [] }
      - { alertname: TidemarkRecordsSalvaged, eval_time: 0m, exp_alerts: [] }
      - alertname: TidemarkRecordsLost
        eval_time: 1m
        exp_alerts:
          - exp_labels: { severity: critical, cluster: a, instance: n1 }
            exp_annotations:
              summary: 2 partitions on node n1 may have lost records to disk damage.
              runbook_url: docs/operations/cluster-alerts.md#lost-records
      - alertname: TidemarkRecordsSalvaged
        eval_time: 1m
        exp_alerts:
          - exp_labels: { severity: critical, cluster: a, instance: n2 }
            exp_annotations:
              summary: Node n2 has 3 files with records that a leader lacks.
              runbook_url: docs/operations/cluster-alerts.md#salvaged-records

  - name: two leaders are below the minimum ISR
    interval: 1m
    input_series:
      - series: 'tidemark_node_under_min_isr_partitions{cluster="a", instance="n1"}'
        values: 2x9
      - series: 'tidemark_node_under_min_isr_partitions{cluster="a", instance="n2"}'
        values: 1x9
      - series: 'tidemark_node_under_min_isr_partitions{cluster="b", instance="n1"}'
        values: 0x9
    alert_rule_test:
      - { alertname: TidemarkPartitionsUnderMinIsr, eval_time: 0m, exp_alerts: [] }
      - alertname: TidemarkPartitionsUnderMinIsr
        eval_time: 1m
        exp_alerts:
          - exp_labels: { severity: critical, cluster: a }
            exp_annotations:
              summary: 3 partitions have too few in-sync replicas to accept writes.
              runbook_url: docs/operations/cluster-alerts.md#partitions-below-the-minimum-isr

  - name: one cluster stays under-replicated, and another recovers
    interval: 1m
    input_series:
      - series: 'tidemark_node_under_replicated_partitions{cluster="a", instance="n1"}'
        values: 2x9
      - series: 'tidemark_node_under_replicated_partitions{cluster="a", instance="n2"}'
        values: 1x9
      - series: 'tidemark_node_under_replicated_partitions{cluster="b", instance="n1"}'
        values: 0 0 4x3 0x9
    alert_rule_test:
      - { alertname: TidemarkPartitionsUnderReplicated, eval_time: 4m, exp_alerts: [] }
      - alertname: TidemarkPartitionsUnderReplicated
        eval_time: 5m
        exp_alerts:
          - exp_labels: { severity: warning, cluster: a }
            exp_annotations:
              summary: 3 partitions are under-replicated.
              runbook_url: docs/operations/cluster-alerts.md#under-replicated-partitions

  - name: disks have 14% and 16% free
    interval: 1m
    input_series:
      - series: 'tidemark_storage_free_bytes{cluster="a", instance="n1"}'
        values: 14x9
      - series: 'tidemark_storage_total_bytes{cluster="a", instance="n1"}'
        values: 100x9
      - series: 'tidemark_storage_free_bytes{cluster="b", instance="n1"}'
        values: 16x9
      - series: 'tidemark_storage_total_bytes{cluster="b", instance="n1"}'
        values: 100x9
    alert_rule_test:
      - { alertname: TidemarkDiskSpaceLow, eval_time: 4m, exp_alerts: [] }
      - alertname: TidemarkDiskSpaceLow
        eval_time: 5m
        exp_alerts:
          - exp_labels: { severity: warning, cluster: a, instance: n1 }
            exp_annotations:
              summary: Node n1 has 14% of its disk space free.
              runbook_url: docs/operations/cluster-alerts.md#low-disk-space

  - name: a node detects corruption, and another restarts after earlier corruption
    interval: 1m
    input_series:
      - series: 'tidemark_replica_damaged_total{cluster="a", instance="n1"}'
        values: 0 0 1x70
      - series: 'tidemark_replica_damaged_total{cluster="a", instance="n2"}'
        values: 1 0x70
    alert_rule_test:
      - { alertname: TidemarkReplicaCorrupted, eval_time: 1m, exp_alerts: [] }
      - alertname: TidemarkReplicaCorrupted
        eval_time: 2m
        exp_alerts:
          - exp_labels: { severity: warning, cluster: a, instance: n1 }
            exp_annotations:
              summary: Node n1 has detected a corrupt replica within the last hour.
              runbook_url: docs/operations/cluster-alerts.md#corrupt-replica
      - { alertname: TidemarkReplicaCorrupted, eval_time: 65m, exp_alerts: [] }

  - name: one node is overloaded, and another has a spike
    interval: 1m
    input_series:
      - series: 'tidemark_nodejs_eventloop_lag_p99_seconds{cluster="a", instance="n1"}'
        values: 0.25x9
      - series: 'tidemark_nodejs_eventloop_lag_p99_seconds{cluster="a", instance="n2"}'
        values: 0.01x3 0.9x1 0.01x9
    alert_rule_test:
      - { alertname: TidemarkEventLoopSlow, eval_time: 4m, exp_alerts: [] }
      - alertname: TidemarkEventLoopSlow
        eval_time: 5m
        exp_alerts:
          - exp_labels: { severity: warning, cluster: a, instance: n1 }
            exp_annotations:
              summary: The p99 event loop delay of node n1 is 250ms.
              runbook_url: docs/operations/cluster-alerts.md#slow-event-loop

  - name: one certificate has a warning
    interval: 1m
    input_series:
      - series: 'tidemark_node_certificate_warnings{cluster="a", instance="n1"}'
        values: 1x9
      - series: 'tidemark_node_certificate_warnings{cluster="a", instance="n2"}'
        values: 0x9
    alert_rule_test:
      - { alertname: TidemarkCertificateWarning, eval_time: 4m, exp_alerts: [] }
      - alertname: TidemarkCertificateWarning
        eval_time: 5m
        exp_alerts:
          - exp_labels: { severity: warning, cluster: a, instance: n1 }
            exp_annotations:
              summary: A certificate of node n1 expires soon or is invalid.
              runbook_url: docs/operations/cluster-alerts.md#expiring-or-invalid-certificate

  - name: one clock is wrong
    interval: 1m
    input_series:
      - series: 'tidemark_node_warning{cluster="a", instance="n1", code="CLOCK_OFF"}'
        values: _ 1x9
      - series: 'tidemark_node_warning{cluster="b", instance="n1", code="CERTIFICATE"}'
        values: 1x9
    alert_rule_test:
      - { alertname: TidemarkClockSkew, eval_time: 5m, exp_alerts: [] }
      - alertname: TidemarkClockSkew
        eval_time: 6m
        exp_alerts:
          - exp_labels: { severity: warning, cluster: a, instance: n1, code: CLOCK_OFF }
            exp_annotations:
              summary: The clock of node n1 differs from those of the other nodes.
              runbook_url: docs/operations/cluster-alerts.md#clock-skew

  - name: a Raft store is slow during one burst of metadata changes
    interval: 1m
    input_series:
      - series: 'tidemark_node_warning{cluster="a", instance="n1", code="SLOW_QUORUM_STORE"}'
        values: _ 1 stale
    alert_rule_test:
      - alertname: TidemarkSlowQuorumStore
        eval_time: 3m
        exp_alerts:
          - exp_labels: { severity: warning, cluster: a, instance: n1, code: SLOW_QUORUM_STORE }
            exp_annotations:
              summary: Node n1 takes more than a second to write to its Raft store.
              runbook_url: docs/operations/cluster-alerts.md#slow-quorum-store
      - { alertname: TidemarkSlowQuorumStore, eval_time: 12m, exp_alerts: [] }

  - name: the cluster has no time
    interval: 1m
    input_series:
      - series: 'tidemark_node_warning{cluster="a", instance="n1", code="NO_CLUSTER_TIME"}'
        values: _ 1x9
    alert_rule_test:
      - { alertname: TidemarkNoClusterTime, eval_time: 5m, exp_alerts: [] }
      - alertname: TidemarkNoClusterTime
        eval_time: 6m
        exp_alerts:
          - exp_labels: { severity: warning, cluster: a }
            exp_annotations:
              summary: Time-based retention is suspended, because too few nodes report their clocks.
              runbook_url: docs/operations/cluster-alerts.md#no-cluster-time

  - name: the archive is behind
    interval: 1m
    input_series:
      - series: 'tidemark_node_warning{cluster="a", instance="n1", code="ARCHIVE_BEHIND"}'
        values: _ 1x9
      - series: 'tidemark_node_warning{cluster="b", instance="n1", code="CERTIFICATE"}'
        values: 1x9
    alert_rule_test:
      - { alertname: TidemarkArchiveBehind, eval_time: 5m, exp_alerts: [] }
      - alertname: TidemarkArchiveBehind
        eval_time: 6m
        exp_alerts:
          - exp_labels: { severity: warning, cluster: a }
            exp_annotations:
              summary: Uploads to the archive are failing or behind.
              runbook_url: docs/operations/cluster-alerts.md#archive-lag

  - name: the newest restore point is old
    interval: 1m
    input_series:
      - series: 'tidemark_node_warning{cluster="a", instance="n1", code="RESTORE_POINT_OLD"}'
        values: _ 1x9
    alert_rule_test:
      - { alertname: TidemarkRestorePointOld, eval_time: 5m, exp_alerts: [] }
      - alertname: TidemarkRestorePointOld
        eval_time: 6m
        exp_alerts:
          - exp_labels: { severity: warning, cluster: a }
            exp_annotations:
              summary: The newest restore point is much older than archive.every.
              runbook_url: docs/operations/cluster-alerts.md#old-restore-point

  - name: the archive has diverged
    interval: 1m
    input_series:
      - series: 'tidemark_node_warning{cluster="a", instance="n1", code="ARCHIVE_DIVERGED"}'
        values: _ 1x9
    alert_rule_test:
      - { alertname: TidemarkArchiveDiverged, eval_time: 0m, exp_alerts: [] }
      - alertname: TidemarkArchiveDiverged
        eval_time: 1m
        exp_alerts:
          - exp_labels: { severity: critical, cluster: a }
            exp_annotations:
              summary: The archive has data that the cluster has lost in a rollback.
              runbook_url: docs/operations/cluster-alerts.md#diverged-archive

  - name: one transaction stays open, and another times out
    interval: 1m
    input_series:
      - series: 'tidemark_transactions_oldest_seconds{cluster="a", instance="n1"}'
        values: 0+60x9
      - series: 'tidemark_transactions_oldest_seconds{cluster="b", instance="n1"}'
        values: 0 0 0 60 0x9
    alert_rule_test:
      - { alertname: TidemarkTransactionBlocking, eval_time: 3m, exp_alerts: [] }
      - alertname: TidemarkTransactionBlocking
        eval_time: 4m
        exp_alerts:
          - exp_labels: { severity: warning, cluster: a }
            exp_annotations:
              summary: A transaction has been open for 4m 0s and blocks consumers.
              runbook_url: docs/operations/cluster-alerts.md#blocking-transaction

  - name: a group stalls, its namesake in another cluster is paused, and another group is idle
    interval: 1m
    input_series:
      - series: 'tidemark_group_last_progress_seconds{cluster="a", instance="n1", group="billing", topic="orders", partition="0"}'
        values: 0+60x20
      - series: 'tidemark_group_paused{cluster="a", instance="n1", group="billing", topic="orders", partition="0"}'
        values: 0x20
      - series: 'tidemark_group_last_progress_seconds{cluster="b", instance="n1", group="billing", topic="orders", partition="0"}'
        values: 0+60x20
      - series: 'tidemark_group_paused{cluster="b", instance="n1", group="billing", topic="orders", partition="0"}'
        values: 1x20
      - series: 'tidemark_group_last_progress_seconds{cluster="a", instance="n1", group="idle", topic="orders", partition="0"}'
        values: 0x20
    alert_rule_test:
      - { alertname: TidemarkGroupStalled, eval_time: 6m, exp_alerts: [] }
      - alertname: TidemarkGroupStalled
        eval_time: 7m
        exp_alerts:
          - exp_labels: { severity: critical, cluster: a, group: billing, topic: orders }
            exp_annotations:
              summary: Group billing has unread records in orders and has not committed for 7m 0s.
              runbook_url: docs/operations/application-alerts.md#stalled-consumer-group

  - name: the old and the new coordinator both report a group
    interval: 1m
    input_series:
      - series: 'tidemark_group_last_progress_seconds{cluster="a", instance="n1", group="billing", topic="orders", partition="0"}'
        values: 200x9
      - series: 'tidemark_group_last_progress_seconds{cluster="a", instance="n2", group="billing", topic="orders", partition="0"}'
        values: 200x9
    alert_rule_test:
      - { alertname: TidemarkGroupStalled, eval_time: 5m, exp_alerts: [] }

  - name: a resumed group commits within a minute
    interval: 1m
    input_series:
      - series: 'tidemark_group_last_progress_seconds{cluster="a", instance="n1", group="billing", topic="orders", partition="0"}'
        values: 900x3 0x9
      - series: 'tidemark_group_paused{cluster="a", instance="n1", group="billing", topic="orders", partition="0"}'
        values: 1x2 0x9
    alert_rule_test:
      - { alertname: TidemarkGroupStalled, eval_time: 3m, exp_alerts: [] }
      - { alertname: TidemarkGroupStalled, eval_time: 4m, exp_alerts: [] }

  - name: a group lags, its namesake in another cluster is paused, and another group is idle
    interval: 1m
    input_series:
      - series: 'tidemark_group_lag_seconds{cluster="a", instance="n1", group="billing", topic="orders", partition="0"}'
        values: 660x20
      - series: 'tidemark_group_paused{cluster="a", instance="n1", group="billing", topic="orders", partition="0"}'
        values: 0x20
      - series: 'tidemark_group_lag_seconds{cluster="b", instance="n1", group="billing", topic="orders", partition="0"}'
        values: 660x20
      - series: 'tidemark_group_paused{cluster="b", instance="n1", group="billing", topic="orders", partition="0"}'
        values: 1x20
      - series: 'tidemark_group_lag_seconds{cluster="a", instance="n1", group="idle", topic="orders", partition="0"}'
        values: 0x20
      - series: 'tidemark_group_lag_seconds{cluster="a", instance="n2", group="billing", topic="orders", partition="0"}'
        values: 660x20
    alert_rule_test:
      - { alertname: TidemarkGroupLagging, eval_time: 4m, exp_alerts: [] }
      - alertname: TidemarkGroupLagging
        eval_time: 5m
        exp_alerts:
          - exp_labels: { severity: warning, cluster: a, group: billing, topic: orders }
            exp_annotations:
              summary: Group billing is 11m 0s behind in orders.
              runbook_url: docs/operations/application-alerts.md#consumer-lag

  - name: the series appears with the first dead letter
    interval: 1m
    input_series:
      - series: 'tidemark_dead_letter_last_timestamp_seconds{cluster="a", instance="n1", topic="orders.billing.dead", partition="0"}'
        values: _x20 1190x20
      - series: 'tidemark_dead_letter_last_timestamp_seconds{cluster="b", instance="n1", topic="orders.billing.dead", partition="0"}'
        values: 0x40
    alert_rule_test:
      - { alertname: TidemarkDeadLetters, eval_time: 19m, exp_alerts: [] }
      - alertname: TidemarkDeadLetters
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: warning, cluster: a, topic: orders.billing.dead }
            exp_annotations:
              summary: orders.billing.dead has new or unresolved dead letters.
              runbook_url: docs/operations/application-alerts.md#new-dead-letters
      - alertname: TidemarkDeadLetters
        eval_time: 34m
        exp_alerts:
          - exp_labels: { severity: warning, cluster: a, topic: orders.billing.dead }
            exp_annotations:
              summary: orders.billing.dead has new or unresolved dead letters.
              runbook_url: docs/operations/application-alerts.md#new-dead-letters
      - { alertname: TidemarkDeadLetters, eval_time: 35m, exp_alerts: [] }

  - name: dead letters stay unresolved across a failover
    interval: 1m
    input_series:
      - series: 'tidemark_dead_letters_unresolved{cluster="a", instance="n1", topic="orders.billing.dead", partition="0"}'
        values: 5x29 stale
      - series: 'tidemark_dead_letters_unresolved{cluster="a", instance="n2", topic="orders.billing.dead", partition="0"}'
        values: _x31 5x4 0x9
    alert_rule_test:
      - alertname: TidemarkDeadLetters
        eval_time: 30m
        exp_alerts:
          - exp_labels: { severity: warning, cluster: a, topic: orders.billing.dead }
            exp_annotations:
              summary: orders.billing.dead has new or unresolved dead letters.
              runbook_url: docs/operations/application-alerts.md#new-dead-letters
      - { alertname: TidemarkDeadLetters, eval_time: 40m, exp_alerts: [] }

  - name: retention is held, and then writes are refused
    interval: 1m
    input_series:
      - series: 'tidemark_node_warning{cluster="a", instance="n1", code="RETENTION_HELD"}'
        values: 1x19 stale
      - series: 'tidemark_node_warning{cluster="a", instance="n1", code="RETENTION_WRITES_REFUSED"}'
        values: _x20 1
    alert_rule_test:
      - { alertname: TidemarkRetentionHeld, eval_time: 14m, exp_alerts: [] }
      - alertname: TidemarkRetentionHeld
        eval_time: 15m
        exp_alerts:
          - exp_labels: { severity: warning, cluster: a }
            exp_annotations:
              summary: A topic keeps expired records for a stopped reader or as unresolved dead letters.
              runbook_url: docs/operations/application-alerts.md#held-retention
      - { alertname: TidemarkRetentionWritesRefused, eval_time: 19m, exp_alerts: [] }
      - alertname: TidemarkRetentionWritesRefused
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: critical, cluster: a }
            exp_annotations:
              summary: A topic refuses writes, because its expired records are filling the disk.
              runbook_url: docs/operations/application-alerts.md#writes-refused-for-held-retention

  - name: old dead letters move to another node
    interval: 1m
    input_series:
      - series: 'tidemark_dead_letter_last_timestamp_seconds{cluster="a", instance="n1", topic="orders.billing.dead", partition="0"}'
        values: 60x29 stale
      - series: 'tidemark_dead_letter_last_timestamp_seconds{cluster="a", instance="n2", topic="orders.billing.dead", partition="0"}'
        values: _x31 60x9
    alert_rule_test:
      - { alertname: TidemarkDeadLetters, eval_time: 29m, exp_alerts: [] }
      - { alertname: TidemarkDeadLetters, eval_time: 31m, exp_alerts: [] }
      - { alertname: TidemarkDeadLetters, eval_time: 32m, exp_alerts: [] }

  - name: a queue has an old job, unlike an idle queue; a paused queue and unresolved dead letters do not count
    interval: 1m
    input_series:
      - series: 'tidemark_queue_oldest_seconds{cluster="a", instance="n1", group="billing", topic="orders", partition="0"}'
        values: 960x20
      - series: 'tidemark_queue_paused{cluster="a", instance="n1", group="billing", topic="orders", partition="0"}'
        values: 0x20
      - series: 'tidemark_queue_oldest_seconds{cluster="b", instance="n1", group="billing", topic="orders", partition="0"}'
        values: 960x20
      - series: 'tidemark_queue_paused{cluster="b", instance="n1", group="billing", topic="orders", partition="0"}'
        values: 1x20
      - series: 'tidemark_queue_oldest_seconds{cluster="a", instance="n1", group="idle", topic="orders", partition="0"}'
        values: 0x20
      - series: 'tidemark_queue_oldest_seconds{cluster="a", instance="n1", group="billing", topic="orders.billing.dead", partition="0"}'
        values: 960x20
    alert_rule_test:
      - { alertname: TidemarkQueueBacklog, eval_time: 4m, exp_alerts: [] }
      - alertname: TidemarkQueueBacklog
        eval_time: 5m
        exp_alerts:
          - exp_labels: { severity: warning, cluster: a, group: billing, topic: orders }
            exp_annotations:
              summary: The oldest unfinished job of billing in orders is 16m 0s old.
              runbook_url: docs/operations/application-alerts.md#queue-backlog

  - name: a running and a paused queue are at their limit
    interval: 1m
    input_series:
      - series: 'tidemark_queue_limit_reached{cluster="a", instance="n1", group="billing", topic="orders", partition="0"}'
        values: 1x20
      - series: 'tidemark_queue_paused{cluster="a", instance="n1", group="billing", topic="orders", partition="0"}'
        values: 0x20
      - series: 'tidemark_queue_limit_reached{cluster="b", instance="n1", group="billing", topic="orders", partition="0"}'
        values: 1x20
      - series: 'tidemark_queue_paused{cluster="b", instance="n1", group="billing", topic="orders", partition="0"}'
        values: 1x20
      - series: 'tidemark_queue_limit_reached{cluster="a", instance="n1", group="idle", topic="orders", partition="0"}'
        values: 0x20
    alert_rule_test:
      - { alertname: TidemarkQueueLimitReached, eval_time: 4m, exp_alerts: [] }
      - alertname: TidemarkQueueLimitReached
        eval_time: 5m
        exp_alerts:
          - exp_labels: { severity: warning, cluster: a, group: billing, topic: orders }
            exp_annotations:
              summary: Jobs of billing in orders are waiting because of a queue limit.
              runbook_url: docs/operations/application-alerts.md#queue-limit-reached

  - name: a running and a paused queue have stalled dependencies
    interval: 1m
    input_series:
      - series: 'tidemark_queue_dependencies_stalled{cluster="a", instance="n1", group="billing", topic="orders", partition="0"}'
        values: 1x20
      - series: 'tidemark_queue_paused{cluster="a", instance="n1", group="billing", topic="orders", partition="0"}'
        values: 0x20
      - series: 'tidemark_queue_dependencies_stalled{cluster="b", instance="n1", group="billing", topic="orders", partition="0"}'
        values: 1x20
      - series: 'tidemark_queue_paused{cluster="b", instance="n1", group="billing", topic="orders", partition="0"}'
        values: 1x20
      - series: 'tidemark_queue_dependencies_stalled{cluster="a", instance="n1", group="idle", topic="orders", partition="0"}'
        values: 0x20
    alert_rule_test:
      - { alertname: TidemarkQueueJobsBlocked, eval_time: 4m, exp_alerts: [] }
      - alertname: TidemarkQueueJobsBlocked
        eval_time: 5m
        exp_alerts:
          - exp_labels: { severity: warning, cluster: a, group: billing, topic: orders }
            exp_annotations:
              summary: Jobs of billing in orders are blocked by their dependencies.
              runbook_url: docs/operations/application-alerts.md#jobs-blocked-by-dependencies

  - name: retention threatens a paused queue
    interval: 1m
    input_series:
      - series: 'tidemark_queue_retention_risk{cluster="a", instance="n1", group="billing", topic="orders", partition="0"}'
        values: 1x9
      - series: 'tidemark_queue_paused{cluster="a", instance="n1", group="billing", topic="orders", partition="0"}'
        values: 1x9
      - series: 'tidemark_queue_retention_risk{cluster="b", instance="n1", group="billing", topic="orders", partition="0"}'
        values: 0x9
    alert_rule_test:
      - { alertname: TidemarkQueueRetentionRisk, eval_time: 0m, exp_alerts: [] }
      - alertname: TidemarkQueueRetentionRisk
        eval_time: 1m
        exp_alerts:
          - exp_labels: { severity: critical, cluster: a, group: billing, topic: orders }
            exp_annotations:
              summary: Retention will soon delete unfinished jobs of billing in orders.
              runbook_url: docs/operations/application-alerts.md#queue-retention-risk

  - name: jobs expire once, and the coordinator moves later
    interval: 1m
    input_series:
      - series: 'tidemark_queue_last_expired_timestamp_seconds{cluster="a", instance="n1", group="billing", topic="orders", partition="0"}'
        values: 0x61 3700x65 stale
      - series: 'tidemark_queue_last_expired_timestamp_seconds{cluster="a", instance="n2", group="billing", topic="orders", partition="0"}'
        values: _x128 3700x5
      - series: 'tidemark_queue_last_expired_timestamp_seconds{cluster="b", instance="n1", group="billing", topic="orders", partition="0"}'
        values: 0x135
    alert_rule_test:
      - { alertname: TidemarkQueueJobsExpired, eval_time: 61m, exp_alerts: [] }
      - alertname: TidemarkQueueJobsExpired
        eval_time: 62m
        exp_alerts:
          - exp_labels: { severity: critical, cluster: a, group: billing, topic: orders }
            exp_annotations:
              summary: Unfinished jobs of billing in orders were deleted within the last hour.
              runbook_url: docs/operations/application-alerts.md#expired-jobs
      - { alertname: TidemarkQueueJobsExpired, eval_time: 129m, exp_alerts: [] }

  - name: a results topic rejects writes
    interval: 1m
    input_series:
      - series: 'tidemark_node_warning{cluster="a", instance="n1", code="QUEUE_RESULTS_BLOCKED"}'
        values: _ 1x9
      - series: 'tidemark_node_warning{cluster="b", instance="n1", code="CERTIFICATE"}'
        values: 1x9
    alert_rule_test:
      - { alertname: TidemarkQueueResultsBlocked, eval_time: 5m, exp_alerts: [] }
      - alertname: TidemarkQueueResultsBlocked
        eval_time: 6m
        exp_alerts:
          - exp_labels: { severity: warning, cluster: a }
            exp_annotations:
              summary: A queue cannot write to its results topic.
              runbook_url: docs/operations/application-alerts.md#blocked-job-results

  - name: an endpoint fails between probes, another recovers, and a third webhook is paused
    interval: 1m
    input_series:
      - series: 'tidemark_push_held{cluster="a", instance="n1", subscription="billing", topic="orders"}'
        values: 1x3 0 1x3 0 1x9
      - series: 'tidemark_push_held{cluster="a", instance="n1", subscription="mail", topic="orders"}'
        values: 1x1 0x20
      - series: 'tidemark_push_held{cluster="b", instance="n1", subscription="billing", topic="orders"}'
        values: 1x20
      - series: 'tidemark_queue_paused{cluster="b", instance="n1", group="billing", topic="orders", partition="0"}'
        values: 1x20
    alert_rule_test:
      - { alertname: TidemarkWebhookFailing, eval_time: 9m, exp_alerts: [] }
      - alertname: TidemarkWebhookFailing
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: warning, cluster: a, subscription: billing, topic: orders }
            exp_annotations:
              summary: The endpoint of webhook billing keeps failing.
              runbook_url: docs/operations/application-alerts.md#failing-webhook

  - name: a backlog near its limit
    interval: 1m
    input_series:
      - series: 'tidemark_backlog_records{cluster="a", instance="n1", topic="jobs", partition="0"}'
        values: 69 69 70 70
      - series: 'tidemark_backlog_max_records{cluster="a", instance="n1", topic="jobs", partition="0"}'
        values: 100x3
    alert_rule_test:
      - { alertname: TidemarkBacklogNearLimit, eval_time: 2m, exp_alerts: [] }
      - alertname: TidemarkBacklogNearLimit
        eval_time: 3m
        exp_alerts:
          - exp_labels: { severity: warning, cluster: a, topic: jobs }
            exp_annotations:
              summary: The backlog of topic jobs has reached 70% of its limit.
              runbook_url: docs/operations/application-alerts.md#backlog-near-its-limit

  - name: a stalled backlog
    interval: 1m
    input_series:
      - series: 'tidemark_node_warning{cluster="a", instance="n1", code="BACKLOG_STALLED"}'
        values: _ _ 1 1
    alert_rule_test:
      - { alertname: TidemarkBacklogStalled, eval_time: 2m, exp_alerts: [] }
      - alertname: TidemarkBacklogStalled
        eval_time: 3m
        exp_alerts:
          - exp_labels: { severity: warning, cluster: a }
            exp_annotations:
              summary: A full partition is not draining, or its backlog cannot be measured.
              runbook_url: docs/operations/application-alerts.md#stalled-backlog

  - name: a full temporary queue
    interval: 1m
    input_series:
      - series: 'tidemark_node_warning{cluster="a", instance="n1", code="TEMPORARY_QUEUE_FULL"}'
        values: _ _ 1
    alert_rule_test:
      - { alertname: TidemarkTemporaryQueueFull, eval_time: 1m, exp_alerts: [] }
      - alertname: TidemarkTemporaryQueueFull
        eval_time: 2m
        exp_alerts:
          - exp_labels: { severity: warning, cluster: a }
            exp_annotations:
              summary: A full temporary AMQP queue is blocking its publishers.
              runbook_url: docs/operations/application-alerts.md#full-temporary-queue

  - name: blocked publishers
    interval: 1m
    input_series:
      - series: 'tidemark_node_warning{cluster="a", instance="n1", code="PUBLISHERS_BLOCKED"}'
        values: _ _ 1
    alert_rule_test:
      - { alertname: TidemarkPublishersBlocked, eval_time: 1m, exp_alerts: [] }
      - alertname: TidemarkPublishersBlocked
        eval_time: 2m
        exp_alerts:
          - exp_labels: { severity: warning, cluster: a }
            exp_annotations:
              summary: AMQP or STOMP publishers are blocked.
              runbook_url: docs/operations/application-alerts.md#blocked-publishers

  - name: blocked consumers
    interval: 1m
    input_series:
      - series: 'tidemark_node_warning{cluster="a", instance="n1", code="CONSUMERS_BLOCKED"}'
        values: 1x9
    alert_rule_test:
      - { alertname: TidemarkConsumersBlocked, eval_time: 4m, exp_alerts: [] }
      - alertname: TidemarkConsumersBlocked
        eval_time: 6m
        exp_alerts:
          - exp_labels: { severity: warning, cluster: a }
            exp_annotations:
              summary: AMQP or STOMP consumers are waiting for memory.
              runbook_url: docs/operations/application-alerts.md#blocked-consumers

  - name: one of two workflows is stuck
    interval: 1m
    input_series:
      - series: 'tidemark_workflow_without_workers{cluster="a", instance="n1", workflow="order"}'
        values: 1x9
      - series: 'tidemark_workflow_without_workers{cluster="a", instance="n1", workflow="report"}'
        values: 0x9
      - series: 'tidemark_workflow_oldest_waiting_seconds{cluster="a", instance="n1", workflow="order"}'
        values: 901x9
      - series: 'tidemark_workflow_oldest_waiting_seconds{cluster="a", instance="n1", workflow="report"}'
        values: 0x9
      - series: 'tidemark_workflow_runs_unresolved{cluster="a", instance="n1", workflow="order"}'
        values: 1x9
      - series: 'tidemark_workflow_runs_unresolved{cluster="a", instance="n1", workflow="report"}'
        values: 0x9
    alert_rule_test:
      - { alertname: TidemarkWorkflowWithoutWorkers, eval_time: 4m, exp_alerts: [] }
      - alertname: TidemarkWorkflowWithoutWorkers
        eval_time: 5m
        exp_alerts:
          - exp_labels: { severity: warning, cluster: a, workflow: order }
            exp_annotations:
              summary: Workflow order has waiting runs, but no worker for their version.
              runbook_url: docs/operations/application-alerts.md#stuck-workflow
      - { alertname: TidemarkWorkflowBacklog, eval_time: 4m, exp_alerts: [] }
      - alertname: TidemarkWorkflowBacklog
        eval_time: 5m
        exp_alerts:
          - exp_labels: { severity: warning, cluster: a, workflow: order }
            exp_annotations:
              summary: A run of workflow order has waited over 15 minutes for a worker.
              runbook_url: docs/operations/application-alerts.md#workflow-backlog
      - { alertname: TidemarkWorkflowRunsFailed, eval_time: 4m, exp_alerts: [] }
      - alertname: TidemarkWorkflowRunsFailed
        eval_time: 5m
        exp_alerts:
          - exp_labels: { severity: warning, cluster: a, workflow: order }
            exp_annotations:
              summary: Workflow order has failed runs that must be retried or cancelled.
              runbook_url: docs/operations/application-alerts.md#failed-workflow-runs

  - name: an outbox is stuck, and a processor gets late records
    interval: 1m
    input_series:
      - series: 'tidemark_outbox_lag_seconds{cluster="a", instance="n1", group="bad"}'
        values: 0x9
      - series: 'tidemark_outbox_last_report_seconds{cluster="a", instance="n1", group="bad"}'
        values: 301x9
      - series: 'tidemark_outbox_refused_rows{cluster="a", instance="n1", group="bad"}'
        values: 1x9
      - series: 'tidemark_processor_late_records{cluster="a", instance="n1", group="bad", partition="0"}'
        values: 0+1x9
      - series: 'tidemark_outbox_lag_seconds{cluster="a", instance="n1", group="good"}'
        values: 1x9
      - series: 'tidemark_outbox_last_report_seconds{cluster="a", instance="n1", group="good"}'
        values: 5x9
      - series: 'tidemark_outbox_refused_rows{cluster="a", instance="n1", group="good"}'
        values: 0x9
      - series: 'tidemark_processor_late_records{cluster="a", instance="n1", group="good", partition="0"}'
        values: 7x9
    alert_rule_test:
      - { alertname: TidemarkOutboxStalled, eval_time: 4m, exp_alerts: [] }
      - alertname: TidemarkOutboxStalled
        eval_time: 7m
        exp_alerts:
          - exp_labels: { severity: warning, cluster: a, group: bad }
            exp_annotations:
              summary: The outbox of group bad is not being published.
              runbook_url: docs/operations/application-alerts.md#stuck-outbox
      - { alertname: TidemarkOutboxRowsRefused, eval_time: 4m, exp_alerts: [] }
      - alertname: TidemarkOutboxRowsRefused
        eval_time: 7m
        exp_alerts:
          - exp_labels: { severity: warning, cluster: a, group: bad }
            exp_annotations:
              summary: The outbox of group bad has refused rows that must be retried or dropped.
              runbook_url: docs/operations/application-alerts.md#refused-outbox-rows
      - { alertname: TidemarkProcessorLateRecords, eval_time: 4m, exp_alerts: [] }
      - alertname: TidemarkProcessorLateRecords
        eval_time: 7m
        exp_alerts:
          - exp_labels: { severity: warning, cluster: a, group: bad }
            exp_annotations:
              summary: Processor bad has set late records aside.
              runbook_url: docs/operations/application-alerts.md#late-records

  - name: a route is blocked on one node
    interval: 1m
    input_series:
      - series: 'tidemark_route_blocked{cluster="a", instance="n1", route="errors"}'
        values: 1x9
      - series: 'tidemark_route_blocked{cluster="a", instance="n2", route="errors"}'
        values: 0x9
      - series: 'tidemark_route_blocked{cluster="b", instance="n1", route="errors"}'
        values: 0x9
    alert_rule_test:
      - { alertname: TidemarkRouteBlocked, eval_time: 4m, exp_alerts: [] }
      - alertname: TidemarkRouteBlocked
        eval_time: 5m
        exp_alerts:
          - exp_labels: { severity: warning, cluster: a, route: errors }
            exp_annotations:
              summary: Route errors is blocked by an error.
              runbook_url: docs/operations/application-alerts.md#blocked-route

  - name: a route loses records
    interval: 1m
    input_series:
      - series: 'tidemark_node_warning{cluster="a", instance="n1", code="ROUTE_RECORDS_LOST"}'
        values: _ 1x9
      - series: 'tidemark_node_warning{cluster="b", instance="n1", code="CERTIFICATE"}'
        values: 1x9
    alert_rule_test:
      - { alertname: TidemarkRouteRecordsLost, eval_time: 0m, exp_alerts: [] }
      - alertname: TidemarkRouteRecordsLost
        eval_time: 1m
        exp_alerts:
          - exp_labels: { severity: critical, cluster: a }
            exp_annotations:
              summary: Records were deleted before a route copied them.
              runbook_url: docs/operations/application-alerts.md#records-lost-by-a-route

  - name: a route cannot keep a table equal to its source
    interval: 1m
    input_series:
      - series: 'tidemark_node_warning{cluster="a", instance="n1", code="ROUTE_TABLE_MISMATCH"}'
        values: _ 1x9
      - series: 'tidemark_node_warning{cluster="b", instance="n1", code="CERTIFICATE"}'
        values: 1x9
    alert_rule_test:
      - { alertname: TidemarkRouteTableMismatch, eval_time: 0m, exp_alerts: [] }
      - alertname: TidemarkRouteTableMismatch
        eval_time: 1m
        exp_alerts:
          - exp_labels: { severity: warning, cluster: a }
            exp_annotations:
              summary: A route cannot keep its compacted target equal to its source.
              runbook_url: docs/operations/application-alerts.md#table-that-differs-from-its-source

  - name: the members of a group have different filters for longer than a deployment
    interval: 1m
    input_series:
      - series: 'tidemark_node_warning{cluster="a", instance="n1", code="GROUP_FILTER_MISMATCH"}'
        values: 1x9
    alert_rule_test:
      - { alertname: TidemarkGroupFilterMismatch, eval_time: 4m, exp_alerts: [] }
      - alertname: TidemarkGroupFilterMismatch
        eval_time: 5m
        exp_alerts:
          - exp_labels: { severity: warning, cluster: a }
            exp_annotations:
              summary: The members of a consumer group read a topic with different filters.
              runbook_url: docs/operations/application-alerts.md#group-with-different-filters

  - name: a webhook is blocked on one node
    interval: 1m
    input_series:
      - series: 'tidemark_push_blocked{cluster="a", instance="n1", subscription="billing"}'
        values: 1x9
      - series: 'tidemark_push_blocked{cluster="a", instance="n2", subscription="billing"}'
        values: 0x9
    alert_rule_test:
      - { alertname: TidemarkWebhookBlocked, eval_time: 4m, exp_alerts: [] }
      - alertname: TidemarkWebhookBlocked
        eval_time: 5m
        exp_alerts:
          - exp_labels: { severity: warning, cluster: a, subscription: billing }
            exp_annotations:
              summary: Webhook billing is blocked by an error.
              runbook_url: docs/operations/application-alerts.md#blocked-webhook

  - name: one of two schedules is blocked
    interval: 1m
    input_series:
      - series: 'tidemark_schedule_blocked{cluster="a", instance="n1", schedule="nightly"}'
        values: 1x9
      - series: 'tidemark_schedule_blocked{cluster="a", instance="n1", schedule="hourly"}'
        values: 0x9
    alert_rule_test:
      - { alertname: TidemarkScheduleBlocked, eval_time: 4m, exp_alerts: [] }
      - alertname: TidemarkScheduleBlocked
        eval_time: 5m
        exp_alerts:
          - exp_labels: { severity: warning, cluster: a, schedule: nightly }
            exp_annotations:
              summary: Schedule nightly is blocked by an error.
              runbook_url: docs/operations/application-alerts.md#blocked-schedule

  - name: one background task keeps failing, and another recovers
    interval: 1m
    input_series:
      - series: 'tidemark_background_task_failing{cluster="a", instance="n1", task="compaction"}'
        values: 2x9
      - series: 'tidemark_background_task_failing{cluster="a", instance="n1", task="retention"}'
        values: 1x3 0x5
    alert_rule_test:
      - { alertname: TidemarkBackgroundTaskFailing, eval_time: 4m, exp_alerts: [] }
      - alertname: TidemarkBackgroundTaskFailing
        eval_time: 5m
        exp_alerts:
          - exp_labels: { severity: warning, cluster: a, instance: n1, task: compaction }
            exp_annotations:
              summary: The background task compaction keeps failing on n1.
              runbook_url: docs/operations/application-alerts.md#failing-background-task

  - name: a dead-letter topic refuses a letter, and a cancellation has created a queue
    interval: 1m
    input_series:
      - series: 'tidemark_node_warning{cluster="a", instance="n1", code="QUEUE_DEAD_LETTERS_BLOCKED"}'
        values: _ 1x9
      - series: 'tidemark_node_warning{cluster="b", instance="n1", code="QUEUE_WITHOUT_WORKERS"}'
        values: _ 1x69
    alert_rule_test:
      - { alertname: TidemarkQueueDeadLettersBlocked, eval_time: 5m, exp_alerts: [] }
      - alertname: TidemarkQueueDeadLettersBlocked
        eval_time: 6m
        exp_alerts:
          - exp_labels: { severity: warning, cluster: a }
            exp_annotations:
              summary: A queue or webhook cannot write to its dead-letter topic.
              runbook_url: docs/operations/application-alerts.md#blocked-dead-letters
      - { alertname: TidemarkQueueWithoutWorkers, eval_time: 60m, exp_alerts: [] }
      - alertname: TidemarkQueueWithoutWorkers
        eval_time: 61m
        exp_alerts:
          - exp_labels: { severity: warning, cluster: b }
            exp_annotations:
              summary: A job was cancelled in a group that has no workers.
              runbook_url: docs/operations/application-alerts.md#queue-without-workers

  - name: a topic has too few replicas
    interval: 1m
    input_series:
      - series: 'tidemark_node_warning{cluster="a", instance="n1", code="TOO_FEW_REPLICAS"}'
        values: _ 1x40
      - series: 'tidemark_node_warning{cluster="b", instance="n1", code="CERTIFICATE"}'
        values: 1x40
    alert_rule_test:
      - { alertname: TidemarkTooFewReplicas, eval_time: 30m, exp_alerts: [] }
      - alertname: TidemarkTooFewReplicas
        eval_time: 31m
        exp_alerts:
          - exp_labels: { severity: warning, cluster: a }
            exp_annotations:
              summary: A topic has too few replicas to survive the loss of a disk.
              runbook_url: docs/operations/cluster-alerts.md#too-few-replicas

  - name: a compacted topic has mixed partitioners
    interval: 1m
    input_series:
      - series: 'tidemark_node_warning{cluster="a", instance="n1", code="PARTITIONER_MISMATCH"}'
        values: _ 1x9
      - series: 'tidemark_node_warning{cluster="b", instance="n1", code="CERTIFICATE"}'
        values: 1x9
    alert_rule_test:
      - { alertname: TidemarkPartitionerMismatch, eval_time: 5m, exp_alerts: [] }
      - alertname: TidemarkPartitionerMismatch
        eval_time: 6m
        exp_alerts:
          - exp_labels: { severity: warning, cluster: a }
            exp_annotations:
              summary: The writers of a compacted topic use different partitioners.
              runbook_url: docs/operations/application-alerts.md#mixed-partitioners

  - name: a setting has an ambiguous duration
    interval: 1m
    input_series:
      - series: 'tidemark_node_warning{cluster="a", instance="n1", code="AMBIGUOUS_DURATION"}'
        values: _ 1x9
      - series: 'tidemark_node_warning{cluster="b", instance="n1", code="CERTIFICATE"}'
        values: 1x9
    alert_rule_test:
      - { alertname: TidemarkAmbiguousDuration, eval_time: 5m, exp_alerts: [] }
      - alertname: TidemarkAmbiguousDuration
        eval_time: 6m
        exp_alerts:
          - exp_labels: { severity: warning, cluster: a }
            exp_annotations:
              summary: A stored setting has the ambiguous duration unit M.
              runbook_url: docs/operations/cluster-alerts.md#ambiguous-duration

  - name: one limit reaches 70 %, and another stays below
    interval: 1m
    input_series:
      - series: 'tidemark_limit_used{cluster="a", instance="n1", limit="limits.groups"}'
        values: 69 70x9
      - series: 'tidemark_limit_max{cluster="a", instance="n1", limit="limits.groups"}'
        values: 100x9
      - series: 'tidemark_limit_used{cluster="a", instance="n1", limit="routes"}'
        values: 699x9
      - series: 'tidemark_limit_max{cluster="a", instance="n1", limit="routes"}'
        values: 1000x9
    alert_rule_test:
      - { alertname: TidemarkLimitNear, eval_time: 5m, exp_alerts: [] }
      - alertname: TidemarkLimitNear
        eval_time: 6m
        exp_alerts:
          - exp_labels: { severity: warning, cluster: a, limit: limits.groups }
            exp_annotations:
              summary: The limit limits.groups is 70% used.
              runbook_url: docs/operations/cluster-alerts.md#limit-nearly-reached

  - name: due records stay in one cluster, and are delivered continuously in another
    interval: 1m
    input_series:
      - series: 'tidemark_delayed_overdue_seconds{cluster="a", instance="n1"}'
        values: 61+60x9
      - series: 'tidemark_delayed_overdue_seconds{cluster="b", instance="n1"}'
        values: 0.3x9
    alert_rule_test:
      - { alertname: TidemarkDelayedRecordsOverdue, eval_time: 4m, exp_alerts: [] }
      - alertname: TidemarkDelayedRecordsOverdue
        eval_time: 5m
        exp_alerts:
          - exp_labels: { severity: warning, cluster: a }
            exp_annotations:
              summary: Delayed records are due but have not been delivered.
              runbook_url: docs/operations/application-alerts.md#overdue-delayed-records

  - name: blocked mirror
    interval: 1m
    input_series:
      - series: 'tidemark_node_warning{cluster="a", instance="n1", code="MIRROR_BLOCKED"}'
        values: _ 1x20
    alert_rule_test:
      - { alertname: TidemarkMirrorBlocked, eval_time: 1m, exp_alerts: [] }
      - alertname: TidemarkMirrorBlocked
        eval_time: 2m
        exp_alerts:
          - exp_labels: { severity: critical, cluster: a }
            exp_annotations:
              summary: A mirror cannot continue without an operator.
              runbook_url: docs/operations/cluster-alerts.md#blocked-mirror

  - name: failing mirror
    interval: 1m
    input_series:
      - series: 'tidemark_node_warning{cluster="a", instance="n1", code="MIRROR_FAILING"}'
        values: _ 1x20
    alert_rule_test:
      - { alertname: TidemarkMirrorFailing, eval_time: 5m, exp_alerts: [] }
      - alertname: TidemarkMirrorFailing
        eval_time: 6m
        exp_alerts:
          - exp_labels: { severity: warning, cluster: a }
            exp_annotations:
              summary: A mirror keeps failing to copy from its source.
              runbook_url: docs/operations/cluster-alerts.md#failing-mirror

  - name: mirror lag
    interval: 1m
    input_series:
      - series: 'tidemark_mirror_lag_seconds{cluster="a", instance="n1", mirror="prod", topic="orders"}'
        values: 300 301x20
    alert_rule_test:
      - { alertname: TidemarkMirrorLag, eval_time: 10m, exp_alerts: [] }
      - alertname: TidemarkMirrorLag
        eval_time: 11m
        exp_alerts:
          - exp_labels: { severity: warning, cluster: a, mirror: prod }
            exp_annotations:
              summary: Mirror prod is more than five minutes behind its source.
              runbook_url: docs/operations/cluster-alerts.md#mirror-lag

  - name: source written after promotion
    interval: 1m
    input_series:
      - series: 'tidemark_mirror_uncopied_records{cluster="a", instance="n1", mirror="prod"}'
        values: 0 3x20
    alert_rule_test:
      - { alertname: TidemarkMirrorSourceWritten, eval_time: 0m, exp_alerts: [] }
      - alertname: TidemarkMirrorSourceWritten
        eval_time: 1m
        exp_alerts:
          - exp_labels: { severity: critical, cluster: a, mirror: prod }
            exp_annotations:
              summary: The source of mirror prod has records beyond the promotion.
              runbook_url: docs/operations/cluster-alerts.md#source-written-after-promotion
