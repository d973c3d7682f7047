/**
 * Writes what pages have from tables and measurements: errors.md and configuration.md as a whole, and the figures in README.md,
 * performance.md and reliability.md. `--check` fails instead when they differ.
 */
import { existsSync, readFileSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { GRPC_RIGHTS, KAFKA_RIGHTS, type Right } from '../broker/access/call-rights.ts'
import { environmentName } from '../broker/config/config.ts'
import { NODE_SETTINGS } from '../broker/config/node-settings.ts'
import { APIS } from '../broker/transport/kafka/apis.ts'
import { type AllowedType, allowedValues } from '../protocol/allowed-values.ts'
import { brokerNameOf, CLUSTER_SETTINGS } from '../protocol/cluster-config.ts'
import { ERRORS } from '../protocol/errors.ts'
import { KEPT_SETTINGS } from '../protocol/kept-settings.ts'
import { TOPIC_SETTINGS } from '../protocol/topic-config.ts'
import { type Figures, type PublishedFigures, publishedFigures, sumOfFigures, textOfFigures } from '../test/support/figures.ts'
import { CLIENTS } from '../test/kafka-clients/clients.ts'
import { headline, nodeTable, publishedPeers, publishedQueues } from './performance-tables.ts'

const root = dirname(import.meta.dirname)
const pages: Readonly<Record<string, string>> = {
  'README.md': withBlock('README.md', 'figures', headline()),
  'docs/errors.md': errorsPage(),
  'docs/kafka.md': withBlock('docs/kafka.md', 'clients', clientList(), withBlock('docs/kafka.md', 'apis', kafkaTable())),
  'docs/configuration.md': configurationPage(),
  'docs/performance.md': withBlock(
    'docs/performance.md',
    'figures',
    `${nodeTable()}\n\nBeside other servers. ${publishedPeers()}\n\nQueues. ${publishedQueues()}`,
  ),
  'docs/security.md': withBlock('docs/security.md', 'rights', rightsTable()),
  'docs/reliability.md': withBlock('docs/reliability.md', 'figures', figuresOfLongRuns()),
}

for (const [name, text] of Object.entries(pages)) {
  const path = join(root, name)
  if (!process.argv.includes('--check')) writeFileSync(path, text)
  else if (!existsSync(path) || readFileSync(path, 'utf8') !== text) {
    console.error(`${name} is not what the tables say. Run \`node scripts/run.mjs scripts/gen-docs.ts\` and commit the result.`)
    process.exitCode = 1
  }
}

/** Puts `text` between the marks `<!-- name -->` and `<!-- /name -->` of a page that people write. */
function withBlock(path: string, name: string, text: string, page = readFileSync(join(root, path), 'utf8')): string {
  const [begin, end] = [`<!-- ${name} -->\n`, `<!-- /${name} -->`]
  const [from, to] = [page.indexOf(begin), page.indexOf(end)]
  if (from < 0 || to < from) throw new Error(`${path} has no block ${name}`)
  return `${page.slice(0, from + begin.length)}${text}\n${page.slice(to)}`
}

function kafkaTable(): string {
  const rows = APIS.map(({ name, schema, versions }) => `| ${schema.key} | ${name} | ${versions.join(' to ')} |`)
  return ['| key | API | versions |', '|---|---|---|', ...rows].join('\n')
}

/** Calls that need the same rights share a row. */
function rightsTable(): string {
  const textOf = (rights: readonly Right[]): string =>
    rights.length === 0
      ? 'none'
      : rights.map(({ operation, type }) => `\`${operation}\` ${type}`).join(rights.some(({ or }) => or !== undefined) ? ' or ' : ' and ')
  const callsOf = (table: Readonly<Record<string, readonly Right[]>>) =>
    Map.groupBy(Object.keys(table), (call) => textOf(table[call] as readonly Right[]))
  const [ours, kafkas] = [callsOf(GRPC_RIGHTS), callsOf(KAFKA_RIGHTS)]
  const rows = [...new Set([...ours.keys(), ...kafkas.keys()])]
    .sort()
    .map((rights) => `| ${rights} | ${ours.get(rights)?.join(', ') ?? ''} | ${kafkas.get(rights)?.join(', ') ?? ''} |`)
  return ['| right | gRPC | Kafka |', '|---|---|---|', ...rows].join('\n')
}

function clientList(): string {
  const clients = CLIENTS.map(({ name, version }) => `${name} ${version}`)
  return `${clients.slice(0, -1).join(', ')} and ${clients.at(-1)}.`
}

function errorsPage(): string {
  const sections = Object.entries(ERRORS).map(([code, { number, retriable, text, help }]) =>
    [`## ${code}`, '', `${capital(text)}. ${help}`, '', `Number ${number}${retriable ? ', retriable' : ''}.`, ''].join('\n'),
  )
  return [
    '# Errors',
    '',
    'Every failure carries one of these codes, in the client library as `TidemarkError.code`, on the wire as `ErrorDetail.code`, on the command line',
    'in brackets. Codes never change their meaning; messages are for people. *Retriable* means that the same request may succeed later; the client retries',
    'it by itself until its deadline. A failed send also has an `outcome`: `failed` (certainly not written) or `indeterminate` (nobody knows).',
    '',
    'This page is made from `protocol/errors.ts` by `scripts/gen-docs.ts`.',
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
      `| \`${key}\` | ${range(type)} | \`${defaultText}\` | ${text}${fixed ? ' Fixed once the topic exists.' : ''} |`,
  )
  return [
    '# Configuration',
    '',
    'A node takes each setting from the first of these that has it: a flag, the environment, the file, the default. The first settings below have flags of',
    'their own (`--listen`, `--data-dir`); `--set key=value` is for any. The file is YAML, `--config FILE` or `./tidemark.yaml`, and dotted keys may be',
    'nested. `tidemark config print` shows every value and where it comes from. An unknown key is an error; an unknown variable `TIDEMARK_…` is not, because',
    'what runs containers sets some of its own.',
    '',
    'Sizes take `B KB MB GB KiB MiB GiB`, durations `ms s m h d w`.',
    '',
    'This page is made from `broker/config/node-settings.ts` and `protocol/topic-config.ts` by `scripts/gen-docs.ts`.',
    '',
    '## Settings of a node',
    '',
    '| key | values | default | environment | meaning |',
    '|---|---|---|---|---|',
    ...nodeRows,
    '',
    '## Settings of a topic',
    '',
    'Given when the topic is created (`tidemark topic create NAME -c key=value`) or changed later (`tidemark topic alter`).',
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
    'A topic takes each setting from the first of these that has it: the topic itself, the cluster-wide default, the built-in default above.',
    'A change applies at once to existing topics too, so **a shorter default retention deletes records**. The CLI asks first.',
    '`tidemark topic config NAME` shows the effective value and the source of each setting.',
    '',
    '```sh',
    'tidemark cluster config -c retention.ms=30d -c partitioner=murmur2   # without options: show all',
    'tidemark cluster config --reset retention.ms',
    'kafka-configs.sh --bootstrap-server 127.0.0.1:9092 --alter --entity-type brokers --entity-default --add-config log.retention.ms=-1',
    '```',
    '',
    'The library has `admin.alterClusterConfigs({ set, reset })` and `admin.describeClusterConfigs()`. They need `alter-configs` and',
    '`describe-configs` on the cluster, and changes are audited. The first change raises the [feature level](compatibility.md#feature-levels)',
    'to 3, after which older nodes cannot join.',
    '',
    '- Internal topics ignore the defaults. [Dead-letter topics](dead-letters.md#the-dead-letter-topic), meaning all topics named',
    '  `<topic>.<group>.dead`, take only `min.insync.replicas` and a `retention.ms` above 7 days.',
    '- `partitioner` applies only to new topics. Topics created by Kafka clients get `murmur2` unless the request names a partitioner.',
    '- A default `min.insync.replicas` replaces the implicit 2 of topics with three replicas. Topics created by earlier versions have that 2 as',
    '  their own setting. To make one follow the default, run `tidemark topic alter NAME --reset min.insync.replicas`. Without a default, the',
    '  reset leaves it at 2.',
    '- Defaults are the same on all nodes, so a value for one broker (`--entity-name`) is refused. The exceptions are stored and ignored:',
    "  Kafka's tuning settings, such as `num.io.threads`, and a `log.cleanup.policy` that includes the cluster's policy.",
    '',
    'These settings are changed in the same way. The rates can also be set for one node, with `--node ID`.',
    '',
    '| key | meaning |',
    '|---|---|',
    ...Object.entries(CLUSTER_SETTINGS).map(([key, { text }]) => `| \`${key}\` | ${text} |`),
    '',
    "Kafka's tools show the defaults under their broker names. Both names are accepted everywhere.",
    '',
    '| topic setting | broker name |',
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
    "The topic settings of Apache Kafka 3 and 4 are accepted with Kafka's ranges and syntax, and are described as given. The",
    '[ranges above](#settings-of-a-topic) are those of the effective value: a value that Kafka accepts outside a range acts as the nearest',
    'limit. For example, `max.message.bytes=104857600` acts as 64 MiB, `segment.bytes=1024` as 64 KiB, and `segment.ms=1` as 100 ms. Errors name',
    'the effective limit. As in Kafka, a request above `limits.request_bytes` closes the connection.',
    '',
    'Short times take effect at the next `retention_check` or `compaction_check`: `retention.ms=0` deletes committed records then.',
    '',
    'As in Kafka 4, the effective `min.insync.replicas` is at most the number of replicas. That number includes replicas that a reassignment is',
    'adding, so moving a partition with fewer replicas than the setting blocks its writes until the new replicas are in sync.',
    '',
    '| key | behaviour |',
    '|---|---|',
    ...kept.flatMap(([key, { note }]) => (note === undefined ? [] : [`| \`${key}\` | ${note.replace(' * ', ' `*` ')} |`])),
    '',
    `These are stored and have no effect: ${tuning.join(', ')}.`,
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
      return runs.length < 2 ? rowsOfRuns : [...rowsOfRuns, `| ${suite}, together | ${textOfFigures(sumOfRuns(runs))} | |`]
    })
  const fuzzing = [
    rowOfFuzzing('fuzzing, decoders', runsOf(/^fuzz-(?!whole-)/)),
    rowOfFuzzing('fuzzing, whole nodes, clients and partitions', runsOf(/^fuzz-whole-/)),
  ]
  return ['| suite | checked | code |', '|---|---|---|', ...rows, ...fuzzing].join('\n')
}

/** One row for the half a hundred targets: their sum, and the least that any of them has. */
function rowOfFuzzing(suite: string, targets: readonly (readonly PublishedFigures[])[]): string {
  const { executions = 0, found = 0 } = sumOfRuns(targets.flat())
  const least = Math.min(...targets.map((runs) => sumOfRuns(runs)['executions'] ?? 0))
  const checked = textOfFigures({ targets: targets.length, executions, found })
  return `| ${suite} | ${checked}; at least ${least.toLocaleString('en')} executions of each | each target's in [figures.json](figures.json) |`
}

function sumOfRuns(runs: readonly PublishedFigures[]): Figures {
  return sumOfFigures(runs.map(({ figures }) => new Map([['', figures]]))).get('') ?? {}
}

function range(type: AllowedType): string {
  const { range: bounds, words } = allowedValues(type)
  return [...(bounds === undefined ? [] : [bounds]), ...words.map((word) => `\`${word}\``)].join(', ')
}

function capital(text: string): string {
  return text.charAt(0).toUpperCase() + text.slice(1)
}
