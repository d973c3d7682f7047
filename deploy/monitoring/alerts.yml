# Prometheus alerting rules for tidemark; see docs/operations/monitoring.md.
#
# The scrape configuration must give every node the labels job="tidemark" and cluster="<a name for the cluster>".
# Each runbook_url starts with the external label tidemark_docs_url, which prometheus.yml explains.
#
# The series of a group or queue move to another node in a failover, and two nodes can report them briefly. The rules therefore aggregate
# them with max, and never with sum.
groups:
  - name: tidemark-cluster
    rules:
      - alert: TidemarkNodeDown
        expr: up{job="tidemark"} == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Prometheus cannot scrape node {{ $labels.instance }}."
          runbook_url: "{{ $externalLabels.tidemark_docs_url }}docs/operations/cluster-alerts.md#node-down"

      # Under-replication and degradation also make a node unhealthy, but have their own alerts.
      - alert: TidemarkNodeUnhealthy
        expr: tidemark_node_problem{code!~"UNDER_REPLICATED|NODE_DEGRADED"} == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Node {{ $labels.instance }} reports {{ $labels.code }}."
          runbook_url: "{{ $externalLabels.tidemark_docs_url }}docs/operations/cluster-alerts.md#node-unhealthy"

      - alert: TidemarkNodeDegraded
        expr: max by (cluster, node, cause) (tidemark_cluster_degraded_node) == 1
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "Node {{ $labels.node }} is degraded ({{ $labels.cause }}), and the other nodes do its work."
          runbook_url: "{{ $externalLabels.tidemark_docs_url }}docs/operations/cluster-alerts.md#degraded-node"

      - alert: TidemarkPartitionsOffline
        expr: max by (cluster) (tidemark_cluster_offline_partitions) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $value }} partitions have no leader."
          runbook_url: "{{ $externalLabels.tidemark_docs_url }}docs/operations/cluster-alerts.md#offline-partitions"

      - alert: TidemarkRecordsLost
        expr: tidemark_partitions_with_lost_records > 0
        labels:
          severity: critical
        annotations:
          summary: "{{ $value }} partitions on node {{ $labels.instance }} may have lost records to disk damage."
          runbook_url: "{{ $externalLabels.tidemark_docs_url }}docs/operations/cluster-alerts.md#lost-records"

      - alert: TidemarkRecordsSalvaged
        expr: tidemark_salvaged_files > 0
        labels:
          severity: critical
        annotations:
          summary: "Node {{ $labels.instance }} has {{ $value }} files with records that a leader lacks."
          runbook_url: "{{ $externalLabels.tidemark_docs_url }}docs/operations/cluster-alerts.md#salvaged-records"

      - alert: TidemarkPartitionsUnderMinIsr
        expr: sum by (cluster) (tidemark_node_under_min_isr_partitions) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $value }} partitions have too few in-sync replicas to accept writes."
          runbook_url: "{{ $externalLabels.tidemark_docs_url }}docs/operations/cluster-alerts.md#partitions-below-the-minimum-isr"

      - alert: TidemarkPartitionsUnderReplicated
        expr: sum by (cluster) (tidemark_node_under_replicated_partitions) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} partitions are under-replicated."
          runbook_url: "{{ $externalLabels.tidemark_docs_url }}docs/operations/cluster-alerts.md#under-replicated-partitions"

      - alert: TidemarkTooFewReplicas
        expr: max by (cluster) (tidemark_node_warning{code="TOO_FEW_REPLICAS"}) == 1
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "A topic has too few replicas to survive the loss of a disk."
          runbook_url: "{{ $externalLabels.tidemark_docs_url }}docs/operations/cluster-alerts.md#too-few-replicas"

      - alert: TidemarkDiskSpaceLow
        expr: tidemark_storage_free_bytes / tidemark_storage_total_bytes < 0.15
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Node {{ $labels.instance }} has {{ $value | humanizePercentage }} of its disk space free."
          runbook_url: "{{ $externalLabels.tidemark_docs_url }}docs/operations/cluster-alerts.md#low-disk-space"

      - alert: TidemarkReplicaCorrupted
        expr: increase(tidemark_replica_damaged_total[1h]) > 0
        labels:
          severity: warning
        annotations:
          summary: "Node {{ $labels.instance }} has detected a corrupt replica within the last hour."
          runbook_url: "{{ $externalLabels.tidemark_docs_url }}docs/operations/cluster-alerts.md#corrupt-replica"

      - alert: TidemarkEventLoopSlow
        expr: tidemark_nodejs_eventloop_lag_p99_seconds > 0.1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The p99 event loop delay of node {{ $labels.instance }} is {{ $value | humanizeDuration }}."
          runbook_url: "{{ $externalLabels.tidemark_docs_url }}docs/operations/cluster-alerts.md#slow-event-loop"

      - alert: TidemarkSlowQuorumStore
        # Metadata changes can be rare, and the warning ends a minute after the last one.
        expr: max_over_time(tidemark_node_warning{code="SLOW_QUORUM_STORE"}[10m]) == 1
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "Node {{ $labels.instance }} takes more than a second to write to its Raft store."
          runbook_url: "{{ $externalLabels.tidemark_docs_url }}docs/operations/cluster-alerts.md#slow-quorum-store"

      - alert: TidemarkCertificateWarning
        expr: tidemark_node_certificate_warnings > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A certificate of node {{ $labels.instance }} expires soon or is invalid."
          runbook_url: "{{ $externalLabels.tidemark_docs_url }}docs/operations/cluster-alerts.md#expiring-or-invalid-certificate"

      - alert: TidemarkClockSkew
        expr: tidemark_node_warning{code="CLOCK_OFF"} == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The clock of node {{ $labels.instance }} differs from those of the other nodes."
          runbook_url: "{{ $externalLabels.tidemark_docs_url }}docs/operations/cluster-alerts.md#clock-skew"

      - alert: TidemarkNoClusterTime
        expr: max by (cluster) (tidemark_node_warning{code="NO_CLUSTER_TIME"}) == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Time-based retention is suspended, because too few nodes report their clocks."
          runbook_url: "{{ $externalLabels.tidemark_docs_url }}docs/operations/cluster-alerts.md#no-cluster-time"

      - alert: TidemarkAmbiguousDuration
        expr: max by (cluster) (tidemark_node_warning{code="AMBIGUOUS_DURATION"}) == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A stored setting has the ambiguous duration unit M."
          runbook_url: "{{ $externalLabels.tidemark_docs_url }}docs/operations/cluster-alerts.md#ambiguous-duration"

      - alert: TidemarkLimitNear
        expr: max by (cluster, limit) (tidemark_limit_used / tidemark_limit_max) >= 0.7
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The limit {{ $labels.limit }} is {{ $value | humanizePercentage }} used."
          runbook_url: "{{ $externalLabels.tidemark_docs_url }}docs/operations/cluster-alerts.md#limit-nearly-reached"

      # The nodes compare the archive lag with their own archive.every.
      - alert: TidemarkArchiveBehind
        expr: max by (cluster) (tidemark_node_warning{code="ARCHIVE_BEHIND"}) == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Uploads to the archive are failing or behind."
          runbook_url: "{{ $externalLabels.tidemark_docs_url }}docs/operations/cluster-alerts.md#archive-lag"

      - alert: TidemarkRestorePointOld
        expr: max by (cluster) (tidemark_node_warning{code="RESTORE_POINT_OLD"}) == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The newest restore point is much older than archive.every."
          runbook_url: "{{ $externalLabels.tidemark_docs_url }}docs/operations/cluster-alerts.md#old-restore-point"

      - alert: TidemarkArchiveDiverged
        expr: max by (cluster) (tidemark_node_warning{code="ARCHIVE_DIVERGED"}) == 1
        labels:
          severity: critical
        annotations:
          summary: "The archive has data that the cluster has lost in a rollback."
          runbook_url: "{{ $externalLabels.tidemark_docs_url }}docs/operations/cluster-alerts.md#diverged-archive"

      - alert: TidemarkTransactionBlocking
        expr: max by (cluster) (tidemark_transactions_oldest_seconds) > 120
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "A transaction has been open for {{ $value | humanizeDuration }} and blocks consumers."
          runbook_url: "{{ $externalLabels.tidemark_docs_url }}docs/operations/cluster-alerts.md#blocking-transaction"

  - name: tidemark-mirrors
    rules:
      - alert: TidemarkMirrorBlocked
        expr: max by (cluster) (tidemark_node_warning{code="MIRROR_BLOCKED"}) == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "A mirror cannot continue without an operator."
          runbook_url: "{{ $externalLabels.tidemark_docs_url }}docs/operations/cluster-alerts.md#blocked-mirror"

      - alert: TidemarkMirrorFailing
        expr: max by (cluster) (tidemark_node_warning{code="MIRROR_FAILING"}) == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A mirror keeps failing to copy from its source."
          runbook_url: "{{ $externalLabels.tidemark_docs_url }}docs/operations/cluster-alerts.md#failing-mirror"

      - alert: TidemarkMirrorLag
        expr: max by (cluster, mirror) (tidemark_mirror_lag_seconds) > 300
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Mirror {{ $labels.mirror }} is more than five minutes behind its source."
          runbook_url: "{{ $externalLabels.tidemark_docs_url }}docs/operations/cluster-alerts.md#mirror-lag"

      - alert: TidemarkMirrorSourceWritten
        expr: max by (cluster, mirror) (tidemark_mirror_uncopied_records) > 0
        labels:
          severity: critical
        annotations:
          summary: "The source of mirror {{ $labels.mirror }} has records beyond the promotion."
          runbook_url: "{{ $externalLabels.tidemark_docs_url }}docs/operations/cluster-alerts.md#source-written-after-promotion"

  - name: tidemark-consumers
    rules:
      - alert: TidemarkGroupStalled
        expr: |
          max by (cluster, group, topic) (tidemark_group_last_progress_seconds) > 300
          unless on (cluster, group) tidemark_group_paused == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Group {{ $labels.group }} has unread records in {{ $labels.topic }} and has not committed for {{ $value | humanizeDuration }}."
          runbook_url: "{{ $externalLabels.tidemark_docs_url }}docs/operations/application-alerts.md#stalled-consumer-group"

      - alert: TidemarkGroupLagging
        expr: |
          max by (cluster, group, topic) (tidemark_group_lag_seconds) > 600
          unless on (cluster, group) tidemark_group_paused == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Group {{ $labels.group }} is {{ $value | humanizeDuration }} behind in {{ $labels.topic }}."
          runbook_url: "{{ $externalLabels.tidemark_docs_url }}docs/operations/application-alerts.md#consumer-lag"

      # increase() of a counter would miss the first dead letter, because the series starts at 1. The range bridges a failover.
      - alert: TidemarkDeadLetters
        expr: |
          time() - max by (cluster, topic) (tidemark_dead_letter_last_timestamp_seconds) < 900
          or max by (cluster, topic) (max_over_time(tidemark_dead_letters_unresolved[2m])) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.topic }} has new or unresolved dead letters."
          runbook_url: "{{ $externalLabels.tidemark_docs_url }}docs/operations/application-alerts.md#new-dead-letters"

      # The queue on a dead-letter topic only tracks which dead letters are resolved, and has no workers.
      - alert: TidemarkQueueBacklog
        expr: |
          max by (cluster, group, topic) (tidemark_queue_oldest_seconds{topic!~".+[.]dead", group!~"dead[.].+"}) > 900
          unless on (cluster, group) tidemark_queue_paused == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The oldest unfinished job of {{ $labels.group }} in {{ $labels.topic }} is {{ $value | humanizeDuration }} old."
          runbook_url: "{{ $externalLabels.tidemark_docs_url }}docs/operations/application-alerts.md#queue-backlog"

      - alert: TidemarkQueueLimitReached
        expr: |
          max by (cluster, group, topic) (tidemark_queue_limit_reached) == 1
          unless on (cluster, group) tidemark_queue_paused == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Jobs of {{ $labels.group }} in {{ $labels.topic }} are waiting because of a queue limit."
          runbook_url: "{{ $externalLabels.tidemark_docs_url }}docs/operations/application-alerts.md#queue-limit-reached"

      - alert: TidemarkQueueJobsBlocked
        expr: |
          max by (cluster, group, topic) (tidemark_queue_dependencies_stalled) == 1
          unless on (cluster, group) tidemark_queue_paused == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Jobs of {{ $labels.group }} in {{ $labels.topic }} are blocked by their dependencies."
          runbook_url: "{{ $externalLabels.tidemark_docs_url }}docs/operations/application-alerts.md#jobs-blocked-by-dependencies"

      # This alert and the next include paused queues, because retention does not pause.
      - alert: TidemarkQueueRetentionRisk
        expr: max by (cluster, group, topic) (tidemark_queue_retention_risk) == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Retention will soon delete unfinished jobs of {{ $labels.group }} in {{ $labels.topic }}."
          runbook_url: "{{ $externalLabels.tidemark_docs_url }}docs/operations/application-alerts.md#queue-retention-risk"

      - alert: TidemarkQueueJobsExpired
        expr: time() - max by (cluster, group, topic) (tidemark_queue_last_expired_timestamp_seconds) < 3600
        labels:
          severity: critical
        annotations:
          summary: "Unfinished jobs of {{ $labels.group }} in {{ $labels.topic }} were deleted within the last hour."
          runbook_url: "{{ $externalLabels.tidemark_docs_url }}docs/operations/application-alerts.md#expired-jobs"

      - alert: TidemarkRetentionHeld
        expr: max by (cluster) (tidemark_node_warning{code="RETENTION_HELD"}) == 1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "A topic keeps expired records for a stopped reader or as unresolved dead letters."
          runbook_url: "{{ $externalLabels.tidemark_docs_url }}docs/operations/application-alerts.md#held-retention"

      - alert: TidemarkRetentionWritesRefused
        expr: max by (cluster) (tidemark_node_warning{code="RETENTION_WRITES_REFUSED"}) == 1
        labels:
          severity: critical
        annotations:
          summary: "A topic refuses writes, because its expired records are filling the disk."
          runbook_url: "{{ $externalLabels.tidemark_docs_url }}docs/operations/application-alerts.md#writes-refused-for-held-retention"

      - alert: TidemarkQueueResultsBlocked
        expr: max by (cluster) (tidemark_node_warning{code="QUEUE_RESULTS_BLOCKED"}) == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A queue cannot write to its results topic."
          runbook_url: "{{ $externalLabels.tidemark_docs_url }}docs/operations/application-alerts.md#blocked-job-results"

      - alert: TidemarkQueueDeadLettersBlocked
        expr: max by (cluster) (tidemark_node_warning{code="QUEUE_DEAD_LETTERS_BLOCKED"}) == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A queue or webhook cannot write to its dead-letter topic."
          runbook_url: "{{ $externalLabels.tidemark_docs_url }}docs/operations/application-alerts.md#blocked-dead-letters"

      - alert: TidemarkQueueWithoutWorkers
        expr: max by (cluster) (tidemark_node_warning{code="QUEUE_WITHOUT_WORKERS"}) == 1
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "A job was cancelled in a group that has no workers."
          runbook_url: "{{ $externalLabels.tidemark_docs_url }}docs/operations/application-alerts.md#queue-without-workers"

      - alert: TidemarkBacklogNearLimit
        expr: max by (cluster, topic) (tidemark_backlog_records / tidemark_backlog_max_records) >= 0.7
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "The backlog of topic {{ $labels.topic }} has reached 70% of its limit."
          runbook_url: "{{ $externalLabels.tidemark_docs_url }}docs/operations/application-alerts.md#backlog-near-its-limit"

      - alert: TidemarkBacklogStalled
        expr: max by (cluster) (tidemark_node_warning{code=~"BACKLOG_STALLED|BACKLOG_UNKNOWN"}) == 1
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "A full partition is not draining, or its backlog cannot be measured."
          runbook_url: "{{ $externalLabels.tidemark_docs_url }}docs/operations/application-alerts.md#stalled-backlog"

      - alert: TidemarkTemporaryQueueFull
        expr: max by (cluster) (tidemark_node_warning{code="TEMPORARY_QUEUE_FULL"}) == 1
        labels:
          severity: warning
        annotations:
          summary: "A full temporary AMQP queue is blocking its publishers."
          runbook_url: "{{ $externalLabels.tidemark_docs_url }}docs/operations/application-alerts.md#full-temporary-queue"

      - alert: TidemarkPublishersBlocked
        expr: max by (cluster) (tidemark_node_warning{code="PUBLISHERS_BLOCKED"}) == 1
        labels:
          severity: warning
        annotations:
          summary: "AMQP or STOMP publishers are blocked."
          runbook_url: "{{ $externalLabels.tidemark_docs_url }}docs/operations/application-alerts.md#blocked-publishers"

      - alert: TidemarkConsumersBlocked
        expr: max by (cluster) (tidemark_node_warning{code="CONSUMERS_BLOCKED"}) == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "AMQP or STOMP consumers are waiting for memory."
          runbook_url: "{{ $externalLabels.tidemark_docs_url }}docs/operations/application-alerts.md#blocked-consumers"

      - alert: TidemarkWebhookBlocked
        expr: max by (cluster, subscription) (tidemark_push_blocked) == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Webhook {{ $labels.subscription }} is blocked by an error."
          runbook_url: "{{ $externalLabels.tidemark_docs_url }}docs/operations/application-alerts.md#blocked-webhook"

      - alert: TidemarkScheduleBlocked
        expr: max by (cluster, schedule) (tidemark_schedule_blocked) == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Schedule {{ $labels.schedule }} is blocked by an error."
          runbook_url: "{{ $externalLabels.tidemark_docs_url }}docs/operations/application-alerts.md#blocked-schedule"

      - alert: TidemarkBackgroundTaskFailing
        expr: tidemark_background_task_failing > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The background task {{ $labels.task }} keeps failing on {{ $labels.instance }}."
          runbook_url: "{{ $externalLabels.tidemark_docs_url }}docs/operations/application-alerts.md#failing-background-task"

      # The gauge drops to 0 while the node probes the endpoint.
      - alert: TidemarkWebhookFailing
        expr: |
          max by (cluster, subscription, topic) (max_over_time(tidemark_push_held[5m])) == 1
          unless on (cluster, subscription) label_replace(tidemark_queue_paused == 1, "subscription", "$1", "group", "(.+)")
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The endpoint of webhook {{ $labels.subscription }} keeps failing."
          runbook_url: "{{ $externalLabels.tidemark_docs_url }}docs/operations/application-alerts.md#failing-webhook"

      - alert: TidemarkWorkflowWithoutWorkers
        expr: max by (cluster, workflow) (tidemark_workflow_without_workers) == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Workflow {{ $labels.workflow }} has waiting runs, but no worker for their version."
          runbook_url: "{{ $externalLabels.tidemark_docs_url }}docs/operations/application-alerts.md#stuck-workflow"

      - alert: TidemarkWorkflowBacklog
        expr: max by (cluster, workflow) (tidemark_workflow_oldest_waiting_seconds) > 900
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A run of workflow {{ $labels.workflow }} has waited over 15 minutes for a worker."
          runbook_url: "{{ $externalLabels.tidemark_docs_url }}docs/operations/application-alerts.md#workflow-backlog"

      - alert: TidemarkWorkflowRunsFailed
        expr: sum by (cluster, workflow) (tidemark_workflow_runs_unresolved) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Workflow {{ $labels.workflow }} has failed runs that must be retried or cancelled."
          runbook_url: "{{ $externalLabels.tidemark_docs_url }}docs/operations/application-alerts.md#failed-workflow-runs"

      - alert: TidemarkOutboxStalled
        expr: max by (cluster, group) (tidemark_outbox_lag_seconds + tidemark_outbox_last_report_seconds) > 300
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The outbox of group {{ $labels.group }} is not being published."
          runbook_url: "{{ $externalLabels.tidemark_docs_url }}docs/operations/application-alerts.md#stuck-outbox"

      - alert: TidemarkOutboxRowsRefused
        expr: max by (cluster, group) (tidemark_outbox_refused_rows) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The outbox of group {{ $labels.group }} has refused rows that must be retried or dropped."
          runbook_url: "{{ $externalLabels.tidemark_docs_url }}docs/operations/application-alerts.md#refused-outbox-rows"

      - alert: TidemarkProcessorLateRecords
        expr: sum by (cluster, group) (delta(tidemark_processor_late_records[15m])) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Processor {{ $labels.group }} has set late records aside."
          runbook_url: "{{ $externalLabels.tidemark_docs_url }}docs/operations/application-alerts.md#late-records"

      - alert: TidemarkRouteBlocked
        expr: max by (cluster, route) (tidemark_route_blocked) == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Route {{ $labels.route }} is blocked by an error."
          runbook_url: "{{ $externalLabels.tidemark_docs_url }}docs/operations/application-alerts.md#blocked-route"

      - alert: TidemarkRouteRecordsLost
        expr: max by (cluster) (tidemark_node_warning{code="ROUTE_RECORDS_LOST"}) == 1
        labels:
          severity: critical
        annotations:
          summary: "Records were deleted before a route copied them."
          runbook_url: "{{ $externalLabels.tidemark_docs_url }}docs/operations/application-alerts.md#records-lost-by-a-route"

      - alert: TidemarkRouteTableMismatch
        expr: max by (cluster) (tidemark_node_warning{code="ROUTE_TABLE_MISMATCH"}) == 1
        labels:
          severity: warning
        annotations:
          summary: "A route cannot keep its compacted target equal to its source."
          runbook_url: "{{ $externalLabels.tidemark_docs_url }}docs/operations/application-alerts.md#table-that-differs-from-its-source"

      - alert: TidemarkPartitionerMismatch
        expr: max by (cluster) (tidemark_node_warning{code="PARTITIONER_MISMATCH"}) == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The writers of a compacted topic use different partitioners."
          runbook_url: "{{ $externalLabels.tidemark_docs_url }}docs/operations/application-alerts.md#mixed-partitioners"

      - alert: TidemarkGroupFilterMismatch
        expr: max by (cluster) (tidemark_node_warning{code="GROUP_FILTER_MISMATCH"}) == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The members of a consumer group read a topic with different filters."
          runbook_url: "{{ $externalLabels.tidemark_docs_url }}docs/operations/application-alerts.md#group-with-different-filters"

      # The number of due records would not do: with a steady flow, some are being delivered at every scrape.
      - alert: TidemarkDelayedRecordsOverdue
        expr: max by (cluster) (tidemark_delayed_overdue_seconds) > 60
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Delayed records are due but have not been delivered."
          runbook_url: "{{ $externalLabels.tidemark_docs_url }}docs/operations/application-alerts.md#overdue-delayed-records"
