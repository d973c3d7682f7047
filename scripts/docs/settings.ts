/** Generates the reference of node, topic and cluster settings. */
import { environmentName } from '../../broker/config/config.ts'
import { NODE_SETTINGS } from '../../broker/config/node-settings.ts'
import { type AllowedType, allowedValues } from '../../protocol/settings/allowed-values.ts'
import { brokerNameOf, CLUSTER_SETTINGS } from '../../protocol/settings/cluster-config.ts'
import { KEPT_SETTINGS } from '../../protocol/settings/kept-settings.ts'
import { TOPIC_SETTINGS } from '../../protocol/settings/topic-config.ts'
import { generatedFrom } from './markdown.ts'

export function settingsPage(): string {
  const nodeRows = Object.entries(NODE_SETTINGS).map(
    ([key, { type, defaultText, text }]) =>
      `| \`${key}\` | ${range(type)} | ${defaultText === '' ? '–' : `\`${defaultText}\``} | \`${environmentName(key)}\` | ${text} |`,
  )
  const topicRows = Object.entries(TOPIC_SETTINGS).map(
    ([key, { type, defaultText, initialText = defaultText, text, fixed }]) =>
      `| \`${key}\` | ${range(type)} | ${initialText === '' ? '–' : `\`${initialText}\``} | ${text}${fixed ? ' Cannot be changed after the topic is created.' : ''} |`,
  )
  return [
    '# Settings',
    '',
    'This page lists the [node settings](#node-settings), the [topic settings](#settings-of-a-topic) and their [cluster-wide defaults](#cluster-wide-defaults).',
    'A node reads each setting from these sources, in order of precedence:',
    '',
    '1. Flags. Common settings have their own flag (`--listen`, `--data-dir`), and `--set key=value` works for all of them.',
    '2. Environment variables, such as `TIDEMARK_DATA_DIR`.',
    '3. A YAML file: `--config FILE`, or `./tidemark.yaml` by default. Dotted keys can be nested.',
    '4. The built-in default.',
    '',
    '`tidemark config print` shows the value and source of each setting. An unknown key is an error. An unknown `TIDEMARK_…` variable is ignored,',
    'because container platforms set such variables themselves.',
    '',
    'Size units are `B KB MB GB TB` and `KiB MiB GiB TiB`, or `Ki Mi Gi Ti` as in Kubernetes. Duration units are `ms s m h d w y`, where a year',
    'has 365 days. A number can have an exponent, as in `6.048e+08`.',
    '',
    'The duration unit `M` is refused, because it means months in some tools and minutes in others: write `6m` or `180d`. A stored',
    'topic, group or cluster setting with that unit causes the health warning `AMBIGUOUS_DURATION`. If it is a retention period, it deletes',
    'nothing, and otherwise it means minutes. `M` also means minutes in the timeouts, waits, leases, intervals and backoffs that you pass to',
    'the library, a command or the HTTP API.',
    '',
    generatedFrom('`broker/config/node-settings.ts` and `protocol/settings/topic-config.ts`'),
    '',
    '## Node settings',
    '',
    '| key | values | default | environment | meaning |',
    '|---|---|---|---|---|',
    ...nodeRows,
    '',
    '## Settings of a topic',
    '',
    'Set these when you create a topic (`tidemark topic create NAME -c key=value`), or change them later with `tidemark topic alter`.',
    '',
    '| key | values | default | meaning |',
    '|---|---|---|---|',
    ...topicRows,
    '',
    ...clusterDefaultsSection(),
    ...kafkaSettingsSection(),
  ].join('\n')
}

function clusterDefaultsSection(): string[] {
  const names = Object.keys(TOPIC_SETTINGS).flatMap((key) => {
    const name = brokerNameOf(key) ?? key
    return name === key ? [] : [`| \`${key}\` | \`${name}\` |`]
  })
  return [
    '## Cluster-wide defaults',
    '',
    "A topic's own setting takes precedence over the cluster-wide default, which takes precedence over the built-in default above.",
    'A change also applies immediately to existing topics, so **a shorter default retention deletes records**. The CLI prompts for confirmation.',
    '`tidemark topic config NAME` shows the effective value and the source of each setting.',
    '',
    '```sh',
    'tidemark cluster config -c retention.ms=30d -c num.partitions=6   # without options: show all',
    'tidemark cluster config --reset retention.ms',
    'kafka-configs.sh --bootstrap-server 127.0.0.1:9092 --alter --entity-type brokers --entity-default --add-config log.retention.ms=-1',
    '```',
    '',
    'In the client library, use `admin.alterClusterConfigs({ set, reset })` and `admin.describeClusterConfigs()`. They require `alter-configs` and',
    '`describe-configs` on the cluster, and changes are audited.',
    '',
    '- Internal topics ignore the defaults. [Dead-letter topics](../jobs/dead-letters.md), meaning all topics named',
    '  `<topic>.<group>.dead`, inherit only two defaults: `min.insync.replicas`, and `retention.ms` if it is longer than 7 days.',
    '- `partitioner` applies only to new topics. Topics created by Kafka clients get `murmur2` whatever the default of the cluster, unless the request names a partitioner.',
    "- An [SQS queue](../clients/sqs.md) does not inherit `cleanup.policy`. While the cluster-wide policy includes `compact`, set the topic's own to",
    '  `delete` when you mark it as a queue or alter it.',
    '- A cluster-wide `min.insync.replicas` overrides the built-in default of 2 for topics with three or more replicas.',
    '- Defaults are the same on all nodes, so a value for one broker (`kafka-configs.sh --entity-name`) is rejected. Two kinds of per-broker',
    "  value are accepted and stored, but have no effect: Kafka's tuning settings, such as `num.io.threads`, and a `log.cleanup.policy` that",
    '  includes the cluster-wide policy.',
    '',
    '`tidemark cluster config` also changes the following settings. The rates can also be set for one node with `--node ID`.',
    '',
    '| key | meaning |',
    '|---|---|',
    ...Object.entries(CLUSTER_SETTINGS).map(([key, { text }]) => `| \`${key}\` | ${text} |`),
    '',
    "Kafka's tools show the defaults under the names of Kafka's broker settings. Both names are accepted everywhere.",
    '',
    '| topic setting | Kafka broker setting |',
    '|---|---|',
    ...names,
    '',
  ]
}

function kafkaSettingsSection(): string[] {
  const kept = Object.entries(KEPT_SETTINGS)
  const tuning = kept.flatMap(([key, { note }]) => (note === undefined ? [`\`${key}\``] : []))
  return [
    '## Kafka topic settings',
    '',
    "The topic settings of Apache Kafka 3 and 4 are accepted with Kafka's ranges and syntax, and are reported back unchanged. If Kafka",
    'accepts a value that is outside the [range above](#settings-of-a-topic), the effective value is the nearest limit of that range.',
    'For example, `max.message.bytes=104857600` acts as 64 MiB, `segment.bytes=1024` as 64 KiB, and `segment.ms=1` as 100 ms. Errors name',
    'the effective limit. As in Kafka, a request above `limits.request_bytes` closes the connection.',
    '',
    'Very short durations take effect at the next `retention_check` or `compaction_check`. With `retention.ms=0`, that check deletes all committed records.',
    '',
    'As in Kafka 4, the effective `min.insync.replicas` is at most the number of replicas. A replica that a reassignment adds counts',
    'once it has been in sync.',
    '',
    '| key | behaviour |',
    '|---|---|',
    ...kept.flatMap(([key, { note }]) => (note === undefined ? [] : [`| \`${key}\` | ${note.replace(' * ', ' `*` ')} |`])),
    '',
    `These settings are stored but have no effect: ${tuning.join(', ')}.`,
    '',
  ]
}

function range(type: AllowedType): string {
  const { range: bounds, words } = allowedValues(type)
  return [...(bounds === undefined ? [] : [bounds]), ...words.map((word) => `\`${word}\``)].join(', ')
}
