/** Generates `docs/reference/metrics.md` from the metric definitions of the node and its features. */
import { FEATURES } from '../../broker/monitoring/features.ts'
import { NODE_METRICS } from '../../broker/monitoring/node-metrics.ts'
import type { MetricDefinition } from '../../broker/telemetry/metrics.ts'
import { invariant } from '../../runtime/invariant.ts'

const INTRODUCTION = `# Metrics

This page is generated from the metric definitions in \`broker/\` by \`scripts/gen-docs.ts\`.

Each node serves these metrics on \`/metrics\` in the Prometheus text format. A metric with labels appears once it has a series.
A node also reports the standard metrics of a Node.js process, such as \`tidemark_nodejs_eventloop_lag_p99_seconds\`, the p99 delay of the
event loop. [Monitoring](../operations/monitoring.md) covers scraping, alerts and health warnings.`

/** The heading and introduction for `node` and for each key of `FEATURES` that has metrics, in the order of the page. */
const SECTIONS: Readonly<Record<string, string>> = {
  node: '## Nodes and disks',
  tasks: '## Background tasks',
  limits: `## Limits

[Limits](limits.md) describes each \`limit\` and the memory budget.`,
  partitions: `## Partitions and compaction

Each node compacts one topic partition at a time. The internal topics with the state of groups, queues, transactions and schemas are
compacted beside it, and have the first claim on the rate limit. If \`readBytes\` is more than three times \`bytesBefore\` in the log event
\`log.compacted\`, the keys do not fit into the key map: raise \`limits.compaction_memory\` to 24 bytes per key.

If compaction fails with \`CORRUPT_LOG\`, the node skips that log until its next restart, because compaction does not copy data that fails
its checksum. \`DISK_FULL\` means that the disk had no space for the compacted copy of a segment alongside the original.`,
  records: '## Producing and consuming',
  protocols: `## Connections and requests

A Kafka API or an SQS action has series once a client has used it. Only a node with a certificate reports the TLS metrics.`,
  groups: `## Consumer groups

The group's coordinator reports these metrics. It removes a member that sends no heartbeat within its session timeout (30 s), or does not
release a revoked partition within its rebalance timeout (5 min). The log event \`member.removed\` gives the member and the reason.

Group state is stored in the topic \`__consumer_offsets\`, which is created when the first group is used. It has two partitions per broker
and at least 12 (\`groups.offsets_partitions\`). If it was created on a single node, it expands to three replicas as nodes join. To choose
other numbers, create the topic before the first group is used: \`tidemark topic create __consumer_offsets -p 24 -r 3\`.`,
  queues: `## Queues

The queue's coordinator reports these metrics, and counts each combination of group and partition as one queue. Job state and leases are
stored in the topic \`__queue_state\` (\`queues.state_partitions\`), which is created and replicated like \`__consumer_offsets\`.`,
  retention: `## Retention

The leader of each partition reports these metrics, as of its last retention check.`,
  deadLetters: `## Dead letters

The leader of each partition of a dead-letter topic reports these metrics. They come from the log, so they cover queues, webhooks and
consumer groups, and keep their values after a restart or failover. Alert on the timestamp: the topic is created with its first dead
letter, so the counter starts at 1 and \`increase()\` misses that dead letter.`,
  backlogs: `## Backlog limits

The leader reports each partition that has a backlog limit. It also has these health warnings:

- \`BACKLOG_NEAR_LIMIT\`: the backlog is at 70% of the limit or more.
- \`BACKLOG_STALLED\`: the partition is full, and its slowest group has finished nothing for 30 s.
- \`BACKLOG_UNKNOWN\`: the progress of the groups has been unavailable for longer than a failover takes.`,
  schedules: `## Delayed records

Delayed records are stored in the topic \`__scheduled\` until they are due. The topic is created with 8 partitions when the first delayed
record is produced. All delayed records for a given topic go to one partition, which holds up to 10 million records. The partition's leader
uses 24 to 35 bytes of memory per record.`,
  webhooks: `## Webhooks

The label \`subscription\` is the name of the webhook.`,
  exchanges: `## Exchanges

Each node reports its own AMQP and STOMP clients and temporary queues.`,
  mirrors: `## Mirrors

Each node reports the mirrored partitions that it leads.`,
  workflows: `## Workflows

Each node reports the runs that it coordinates.`,
  outboxes: `## Outboxes

The coordinator of a relay's group reports what the relay has last committed.`,
  processors: `## Processors

The coordinator of a processor's group reports what it has last committed. Its lag is that of the group.`,
  routes: `## Routes

Each node reports the partitions that it has copied since it started. The lag of a route is that of its [group](#consumer-groups).`,
  transactions: `## Transactions

Nodes report these metrics once the cluster has used a transaction. The per-partition series cover the partitions that have had one. To find
an open transaction, use \`tidemark transaction list\` or the topic's page in the console.

The \`cause\` of an abort is \`client\`, \`timeout\`, \`silence\` (no heartbeat), \`fenced\` (the producer was initialized again), \`operator\`,
\`abandoned\` (its consumer left the group) or \`refused\` (a topic or group was deleted or not authorized).`,
  archive: `## Archive

A node with an \`archive.url\` reports these metrics for the partitions that it leads. The lag counts from when the current leader first saw
the records, so a failover resets it.

\`/healthz\` has the warning \`ARCHIVE_BEHIND\` while an operation on the archive fails, or records have waited a minute longer than
\`archive.every\`. It names the partition that has waited longest, since when, and the error. The node stays healthy, because producers are
not blocked.`,
}

const SERIES_LIMIT = `## Series limit

For each of the following, a node exports at most \`limits.group_metrics\` (2,000) series per metric. The metrics whose names end in
\`_unnamed\` count the omitted ones.

| Series | Kept first |
|---|---|
| Consumer groups | Partitions with unread records: the longest without a commit, and the largest backlogs |
| Queues | Partitions with a retention, expiry, limit or dependency warning, and the largest backlogs |
| Dead letters | Partitions with the newest dead letters |
| Backlog limits | The fullest partitions |
| Webhooks and schedules | Those that are blocked, and webhooks that are backing off from their endpoint |
| Transactions | The longest blocked partitions |
| Archive | Topics in the order of their names |

For each criterion of groups and queues, every affected group gets its worst partition in a topic before any group gets a second one. The
backlog of a paused group does not count. While series are omitted, sums over partitions can be too low. If hundreds of groups are behind
at once, the least affected can be omitted: delete unused groups, or raise the limit.`

const METRICS = new Map([['node', NODE_METRICS]])
for (const [name, monitoring] of Object.entries(FEATURES)) {
  if (monitoring.METRICS !== undefined) METRICS.set(name, monitoring.METRICS)
}

export function metricsPage(): string {
  for (const name of METRICS.keys()) invariant(name in SECTIONS, `SECTIONS in scripts/docs/metrics.ts has an entry for ${name}`)
  const sections = Object.entries(SECTIONS).map(([name, text]) => {
    const rows = (METRICS.get(name) ?? []).flatMap(({ definitions }) => definitions.map(rowOf))
    return [text, '', '| Metric | Type | Labels | Meaning |', '|---|---|---|---|', ...rows].join('\n')
  })
  return `${[INTRODUCTION, ...sections, SERIES_LIMIT].join('\n\n')}\n`
}

function rowOf({ name, type = 'gauge', labels, help, note }: MetricDefinition): string {
  // The help text is plain, so the names of settings, metrics and paths are recognized by their form.
  const meaning = help.replaceAll(/\b[a-z]+([._][a-z]+)+\b|\/healthz/g, '`$&`')
  return `| \`${name}\` | ${type} | ${labels.map((label) => `\`${label}\``).join(', ')} | ${meaning}.${note ? ` ${note}` : ''} |`
}
