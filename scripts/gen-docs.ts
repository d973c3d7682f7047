/**
 * Generates documentation from source tables and measurements: all of errors.md and configuration.md, and the marked blocks in other pages.
 * With `--check`, fails if a page is out of date instead of writing it.
 */
import { existsSync, readFileSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import {
  GRPC_PERMISSIONS,
  HTTP_PERMISSIONS,
  KAFKA_PERMISSIONS,
  type RequiredPermission,
  SQS_PERMISSIONS,
} from '../broker/access/required-permissions.ts'
import { environmentName } from '../broker/config/config.ts'
import { NODE_SETTINGS } from '../broker/config/node-settings.ts'
import { APIS } from '../broker/transport/kafka/apis.ts'
import { type AllowedType, allowedValues } from '../protocol/settings/allowed-values.ts'
import { brokerNameOf, CLUSTER_SETTINGS } from '../protocol/settings/cluster-config.ts'
import { ERRORS } from '../protocol/errors.ts'
import { KEPT_SETTINGS } from '../protocol/settings/kept-settings.ts'
import { TOPIC_SETTINGS } from '../protocol/settings/topic-config.ts'
import { type Figures, type PublishedFigures, publishedFigures, sumOfFigures, textOfFigures } from '../test/support/figures.ts'
import { CLIENTS } from '../test/kafka-clients/clients.ts'
import { clusterChart, latencyChart } from './cluster-tables.ts'
import { performanceBlocks, readCluster } from './performance-tables.ts'

const root = dirname(import.meta.dirname)
const pages: Readonly<Record<string, string>> = {
  'docs/errors.md': errorsPage(),
  'docs/kafka.md': withBlock('docs/kafka.md', 'clients', clientList(), withBlock('docs/kafka.md', 'apis', kafkaTable())),
  'docs/configuration.md': configurationPage(),
  'docs/performance.md': performancePage(),
  'docs/benchmarks/cluster.svg': clusterChart(readCluster()),
  'docs/benchmarks/latency.svg': latencyChart(readCluster()),
  'docs/security.md': withBlock('docs/security.md', 'permissions', permissionsTable()),
  'docs/reliability.md': withBlock('docs/reliability.md', 'figures', figuresOfLongRuns()),
}

for (const [name, text] of Object.entries(pages)) {
  const path = join(root, name)
  if (!process.argv.includes('--check')) writeFileSync(path, text)
  else if (!existsSync(path) || readFileSync(path, 'utf8') !== text) {
    console.error(`${name} is out of date. Run \`node scripts/run.mjs scripts/gen-docs.ts\` and commit the result.`)
    process.exitCode = 1
  }
}

/** Replaces the text between the markers `<!-- name -->` and `<!-- /name -->` in a handwritten page. */
function withBlock(path: string, name: string, text: string, page = readFileSync(join(root, path), 'utf8')): string {
  const [begin, end] = [`<!-- ${name} -->\n`, `<!-- /${name} -->`]
  const [from, to] = [page.indexOf(begin), page.indexOf(end)]
  if (from < 0 || to < from) throw new Error(`${path} has no block ${name}`)
  return `${page.slice(0, from + begin.length)}${text}\n${page.slice(to)}`
}

function performancePage(): string {
  const path = 'docs/performance.md'
  const blocks = performanceBlocks()
  return Object.entries(blocks).reduce((page, [name, text]) => withBlock(path, name, text, page), readFileSync(join(root, path), 'utf8'))
}

function kafkaTable(): string {
  const rows = APIS.map(({ name, schema, versions }) => `| ${schema.key} | ${name} | ${versions.join(' to ')} |`)
  return ['| key | API | versions |', '|---|---|---|', ...rows].join('\n')
}

/** Generates the table of the permissions that each call requires. Calls that need the same permissions share a row. */
function permissionsTable(): string {
  const textOf = (permissions: readonly RequiredPermission[]): string =>
    permissions.length === 0
      ? 'none'
      : permissions
          .map(({ operation, type }) => `\`${operation}\` ${type}`)
          .join(permissions.some(({ or }) => or !== undefined) ? ' or ' : ' and ')
  const callsOf = (table: Readonly<Record<string, readonly RequiredPermission[]>>) =>
    Map.groupBy(Object.keys(table), (call) => textOf(table[call] as readonly RequiredPermission[]))
  const columns = [GRPC_PERMISSIONS, KAFKA_PERMISSIONS, HTTP_PERMISSIONS, SQS_PERMISSIONS].map(callsOf)
  const rows = [...new Set(columns.flatMap((column) => [...column.keys()]))]
    .sort()
    .map((permissions) => `| ${permissions} | ${columns.map((column) => column.get(permissions)?.join(', ') ?? '').join(' | ')} |`)
  return ['| permission | gRPC | Kafka | HTTP | SQS |', '|---|---|---|---|---|', ...rows].join('\n')
}

function clientList(): string {
  const clients = CLIENTS.map(({ name, version }) => `${name} ${version}`)
  return `${clients.slice(0, -1).join(', ')} and ${clients.at(-1)}.`
}

function errorsPage(): string {
  const sections = Object.entries(ERRORS).map(([code, { number, retriable, text, help }]) =>
    [`## ${code}`, '', `${capitalize(text)}. ${help}`, '', `Number ${number}${retriable ? ', retriable' : ''}.`, ''].join('\n'),
  )
  return [
    '# Errors',
    '',
    'Every error has one of these codes. It appears as `TidemarkError.code` in the client library, as `ErrorDetail.code` in the gRPC API, and in',
    'brackets in CLI messages. Match on the code, whose meaning never changes, rather than on the message.',
    '',
    '*Retriable* means that the same request may succeed later. The client library retries such errors until its deadline.',
    '',
    'A failed send also has an `outcome`: `failed` (the record was definitely not written) or `indeterminate` (it may have been written).',
    '',
    'Each code also has a stable number. Numbers below 1000 are those of the same errors in Kafka.',
    '',
    'This page is generated from `protocol/errors.ts` by `scripts/gen-docs.ts`.',
    '',
    ...sections,
  ].join('\n')
}

function configurationPage(): string {
  const nodeRows = Object.entries(NODE_SETTINGS).map(
    ([key, { type, defaultText, text }]) =>
      `| \`${key}\` | ${range(type)} | ${defaultText === '' ? '–' : `\`${defaultText}\``} | \`${environmentName(key)}\` | ${text} |`,
  )
  const topicRows = Object.entries(TOPIC_SETTINGS).map(
    ([key, { type, defaultText, text, fixed }]) =>
      `| \`${key}\` | ${range(type)} | ${defaultText === '' ? '–' : `\`${defaultText}\``} | ${text}${fixed ? ' Cannot be changed after the topic is created.' : ''} |`,
  )
  return [
    '# Configuration',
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
    'The duration unit `M` is refused, because it means months in some tools and minutes in others: write `6m` or `180d`. It is still read as',
    'minutes in two cases:',
    '',
    "- A node's own settings, and topic, group and cluster settings that are already stored. These cause the health warning `AMBIGUOUS_DURATION`.",
    '- Timeouts, waits, leases, intervals and backoffs that you pass to the library, a command or the HTTP API.',
    '',
    'This page is generated from `broker/config/node-settings.ts` and `protocol/settings/topic-config.ts` by `scripts/gen-docs.ts`.',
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
    'tidemark cluster config -c retention.ms=30d -c partitioner=murmur2   # without options: show all',
    'tidemark cluster config --reset retention.ms',
    'kafka-configs.sh --bootstrap-server 127.0.0.1:9092 --alter --entity-type brokers --entity-default --add-config log.retention.ms=-1',
    '```',
    '',
    'In the client library, use `admin.alterClusterConfigs({ set, reset })` and `admin.describeClusterConfigs()`. They require `alter-configs` and',
    '`describe-configs` on the cluster, and changes are audited. The first change raises the [feature level](compatibility.md#feature-levels)',
    'to 3, after which older nodes cannot join.',
    '',
    '- Internal topics ignore the defaults. [Dead-letter topics](dead-letters.md#the-dead-letter-topic), meaning all topics named',
    '  `<topic>.<group>.dead`, inherit only two defaults: `min.insync.replicas`, and `retention.ms` if it is longer than 7 days.',
    '- `partitioner` applies only to new topics. Topics created by Kafka clients get `murmur2` unless the request names a partitioner.',
    "- An [SQS queue](sqs.md) does not inherit `cleanup.policy`. While the cluster-wide policy includes `compact`, set the topic's own to",
    '  `delete` when you mark it as a queue or alter it.',
    '- A cluster-wide `min.insync.replicas` overrides the built-in default of 2 for topics with three or more replicas. Earlier versions stored',
    "  that 2 as the topic's own setting. To make such a topic use the cluster-wide default, run",
    '  `tidemark topic alter NAME --reset min.insync.replicas`. If there is no cluster-wide default, the value stays 2.',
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
    'As in Kafka 4, the effective `min.insync.replicas` is at most the number of replicas. That number includes replicas that a reassignment is',
    'adding, so reassigning a partition with fewer replicas than the setting blocks its writes until the new replicas are in sync.',
    '',
    '| key | behaviour |',
    '|---|---|',
    ...kept.flatMap(([key, { note }]) => (note === undefined ? [] : [`| \`${key}\` | ${note.replace(' * ', ' `*` ')} |`])),
    '',
    `These settings are stored but have no effect: ${tuning.join(', ')}.`,
    '',
  ]
}

function figuresOfLongRuns(): string {
  const suites = Object.entries(publishedFigures())
  const runsOf = (suite: RegExp): (readonly PublishedFigures[])[] => suites.filter(([name]) => suite.test(name)).map(([, runs]) => runs)
  const rows = suites
    .filter(([suite]) => !suite.startsWith('fuzz-'))
    .flatMap(([suite, runs]) => {
      const rowsOfRuns = runs.map(({ figures, commit, date }) => `| ${suite} | ${textOfFigures(figures)} | \`${commit}\`, ${date} |`)
      return runs.length < 2 ? rowsOfRuns : [...rowsOfRuns, `| ${suite}, total | ${textOfFigures(sumOfRuns(runs))} | |`]
    })
  const fuzzing = [
    rowOfFuzzing('fuzzing, decoders', runsOf(/^fuzz-(?!whole-)/)),
    rowOfFuzzing('fuzzing, whole nodes, clients and partitions', runsOf(/^fuzz-whole-/)),
  ]
  return ['| suite | checked | commit |', '|---|---|---|', ...rows, ...fuzzing.flat()].join('\n')
}

/** Summarizes many fuzz targets in one row: the totals, and the lowest execution count of any target. No row without targets. */
function rowOfFuzzing(suite: string, targets: readonly (readonly PublishedFigures[])[]): string[] {
  if (targets.length === 0) return []
  const { executions = 0, found = 0 } = sumOfRuns(targets.flat())
  const least = Math.min(...targets.map((runs) => sumOfRuns(runs)['executions'] ?? 0))
  const checked = textOfFigures({ targets: targets.length, executions, found })
  return [`| ${suite} | ${checked}; at least ${least.toLocaleString('en')} executions per target | per target in \`docs/figures.json\` |`]
}

function sumOfRuns(runs: readonly PublishedFigures[]): Figures {
  return sumOfFigures(runs.map(({ figures }) => new Map([['', figures]]))).get('') ?? {}
}

function range(type: AllowedType): string {
  const { range: bounds, words } = allowedValues(type)
  return [...(bounds === undefined ? [] : [bounds]), ...words.map((word) => `\`${word}\``)].join(', ')
}

function capitalize(text: string): string {
  return text.charAt(0).toUpperCase() + text.slice(1)
}
