/** `tidemark topic`: creates, describes, alters and deletes topics. */
import type { Command } from 'commander'
import { growthWarnings } from '../../client/admin/growth-warnings.ts'
import { affectsRetention, needsArchive, retentionWarnings } from '../../protocol/settings/retention-warnings.ts'
import type { Admin, ConfigEntry, CreateTopicOptions } from '../../client/index.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { NEW_TOPIC_PARTITIONER } from '../../protocol/settings/topic-config.ts'
import { collect, pairOf, wholeNumber } from '../terminal/arguments.ts'
import { type GlobalOptions, withClient } from '../connection/connect.ts'
import { note, printOne, printRows, type Row } from '../terminal/output.ts'
import { confirmPreviewed, isPrompted } from '../terminal/previewed.ts'
import { confirm } from '../terminal/prompt.ts'

interface AlterFlags {
  readonly config?: readonly string[]
  readonly reset?: readonly string[]
}

interface CreateFlags {
  readonly partitions?: string
  readonly replicas?: string
  readonly config?: readonly string[]
  readonly ifNotExists?: boolean
  readonly dryRun?: boolean
}

interface GrowFlags {
  readonly partitions: string
  readonly force?: boolean
}

export function addTopic(program: Command): void {
  const topic = program.command('topic').description('manage topics')

  topic
    .command('create <name>')
    .description('create a topic')
    .option('-p, --partitions <count>', 'number of partitions')
    .option('-r, --replicas <count>', 'replication factor')
    .option('-c, --config <key=value>', 'a topic setting listed by `tidemark config describe`; may be repeated', collect)
    .option('--if-not-exists', 'succeed without changes if the topic already exists, and report how it differs')
    .option('--dry-run', 'validate the request without creating the topic')
    .action((name: string, flags: CreateFlags, command: Command) => create(name, flags, command.optsWithGlobals()))

  topic
    .command('list')
    .description('list all topics')
    .action((_flags: object, command: Command) => list(command.optsWithGlobals()))

  topic
    .command('describe <name>')
    .description('show the partitions, leaders and settings of a topic')
    .action((name: string, _flags: object, command: Command) => describe(name, command.optsWithGlobals()))

  topic
    .command('config <name>')
    .description('show the effective settings of a topic, including inherited ones, and the source of each')
    .action((name: string, _flags: object, command: Command) => showConfig(name, command.optsWithGlobals()))

  topic
    .command('alter <name>')
    .description('change the settings of a topic; on a terminal, asks before a change that deletes records')
    .option('-c, --config <key=value>', 'a setting to change; may be repeated', collect)
    .option('--reset <key>', 'a setting to reset to its default; may be repeated', collect)
    .action((name: string, flags: AlterFlags, command: Command) => alter(name, flags, command.optsWithGlobals()))

  topic
    .command('grow <name>')
    .description('add partitions; existing keys may then map to different partitions')
    .requiredOption('-p, --partitions <count>', 'new total number of partitions')
    .option('--force', 'also grow a compacted topic that has records, although its deleted keys can then remain')
    .action((name: string, flags: GrowFlags, command: Command) => grow(name, flags, command.optsWithGlobals()))

  topic
    .command('delete <names...>')
    .description('delete topics and all their records')
    .action((names: readonly string[], _flags: object, command: Command) => remove(names, command.optsWithGlobals()))
}

function create(name: string, flags: CreateFlags, options: GlobalOptions): Promise<void> {
  return withClient(options, async ({ admin }) => {
    const configs = Object.fromEntries((flags.config ?? []).map(pairOf))
    const wanted = {
      ...(flags.partitions !== undefined && { partitions: wholeNumber(flags.partitions, '--partitions') }),
      ...(flags.replicas !== undefined && { replicas: wholeNumber(flags.replicas, '--replicas') }),
      configs,
    }
    const creation = admin.createTopic(name, { ...wanted, validateOnly: flags.dryRun ?? false })
    const created = await creation.catch((error: unknown) => {
      if (!flags.ifNotExists || !TidemarkError.is(error) || error.code !== 'TOPIC_ALREADY_EXISTS') throw error
    })
    if (created === undefined) return reportExisting(admin, name, wanted)
    const { partitions, replicas, topicId } = created
    await printRows([{ topic: name, partitions, replicas, ...(!flags.dryRun && { id: topicId }) }], options.output)
    if (Object.keys(configs).some(affectsRetention))
      await warnAboutRetention(admin, configs, await admin.describeClusterConfigs().catch(() => []))
    if (flags.dryRun) note('nothing was created (--dry-run)')
  })
}

/** A caller who may create the topic may lack the permission to describe it, which must not fail the command. */
async function reportExisting(admin: Admin, name: string, wanted: CreateTopicOptions): Promise<void> {
  const { topicDifferences } = await import('./topic-differences.ts')
  note(`topic ${name} already exists; its settings were not changed`)
  try {
    const differences = await topicDifferences(admin, name, wanted)
    if (differences.length > 0) note(`warning: the existing topic differs: ${differences.join('; ')}`)
  } catch (error) {
    const { code, message } = TidemarkError.from(error)
    if (code === 'INVALID_CONFIG') throw error
    note(`warning: the existing topic was not compared: ${message}`)
  }
}

function list(options: GlobalOptions): Promise<void> {
  return withClient(options, async ({ admin }) => {
    const topics = await admin.listTopics()
    await printRows(
      topics.map(({ name, partitions, replicas, configs }) => ({
        topic: name,
        partitions: partitions.length,
        replicas,
        configs: formatConfigs(configs, options),
      })),
      options.output,
    )
  })
}

function describe(name: string, options: GlobalOptions): Promise<void> {
  return withClient(options, async ({ admin }) => {
    const topic = await admin.describeTopic(name)
    if (options.output !== 'table') {
      const { name: topicName, ...rest } = topic
      await printOne({ topic: topicName, ...rest }, options.output)
      return
    }
    const { topicId, partitioner, replicas, configs } = topic
    await printRows([{ topic: name, id: topicId, partitioner, replicas, configs: formatConfigs(configs, options) }], 'table')
    process.stdout.write('\n')
    await printRows(
      topic.partitions.map(
        ({ partition, leader, leaderEpoch, replicas: nodes, isr }): Row => ({
          partition,
          leader,
          epoch: leaderEpoch,
          replicas: nodes.join(','),
          isr: isr.join(','),
        }),
      ),
      'table',
    )
  })
}

function showConfig(name: string, options: GlobalOptions): Promise<void> {
  return withClient(options, async ({ admin }) => {
    const entries = await admin.describeConfigs(name)
    await printRows(
      entries.map(({ key, value, source }) => ({ key, value, source })),
      options.output,
    )
  })
}

function alter(name: string, { config = [], reset = [] }: AlterFlags, options: GlobalOptions): Promise<void> {
  if (config.length + reset.length === 0) throw new TidemarkError('USAGE', 'nothing to change: pass --config or --reset')
  return withClient(options, async ({ admin }) => {
    const set = Object.fromEntries(config.map(pairOf))
    if (!isPrompted(options)) await admin.alterConfigs(name, { set, reset })
    else await confirmPreviewed(`Change the settings of ${name}`, await admin.previews.alterConfigs(name, { set, reset }), options)
    const entries = await admin.describeConfigs(name)
    const own = entries.filter(({ key, source }) => source === 'topic' && key !== 'partitioner')
    await printRows(
      own.map(({ key, value, defaultValue }) => ({ key, value, default: defaultValue })),
      options.output,
    )
    // A preview includes the warnings.
    if (!isPrompted(options) && [...Object.keys(set), ...reset].some(affectsRetention))
      await warnAboutRetention(admin, textsOf(own), entries)
  })
}

/** The change has succeeded, so a failed lookup only makes the warnings less complete. */
async function warnAboutRetention(admin: Admin, own: Readonly<Record<string, string>>, inherited: readonly ConfigEntry[]): Promise<void> {
  const archive = needsArchive(Object.keys(own)) ? await admin.archive.status().catch(() => undefined) : undefined
  for (const warning of retentionWarnings(own, textsOf(inherited), archive?.enabled)) note(`warning: ${warning}`)
}

function textsOf(entries: readonly ConfigEntry[]): Record<string, string> {
  return Object.fromEntries(entries.map(({ key, value }) => [key, value]))
}

function grow(name: string, { partitions, force = false }: GrowFlags, options: GlobalOptions): Promise<void> {
  return withClient(options, async ({ admin }) => {
    const count = wholeNumber(partitions, '--partitions')
    // A failed lookup must not prevent the change.
    for (const warning of await routeWarnings(admin, name).catch(() => [])) note(`warning: ${warning}`)
    await admin.growTopic(name, count, { force })
    note(`${name} has ${partitions} partitions`)
  })
}

async function routeWarnings(admin: Admin, name: string): Promise<string[]> {
  const isCompacted = async (topic: string) => textsOf(await admin.describeConfigs(topic))['cleanup.policy']?.includes('compact')
  if (!(await isCompacted(name))) return []
  const routes = (await admin.routes.list()).filter(({ from, to }) => from === name || to === name)
  const compacted = new Map<string, boolean | undefined>()
  for (const topic of new Set(routes.flatMap(({ from, to }) => [from, to])))
    compacted.set(topic, await isCompacted(topic).catch(() => undefined))
  return growthWarnings(name, routes, (topic) => compacted.get(topic))
}

async function remove(names: readonly string[], options: GlobalOptions): Promise<void> {
  if (!isPrompted(options)) await confirm(`Delete ${names.join(', ')} with all records`, options)
  await withClient(options, async ({ admin }) => {
    for (const name of names) {
      if (isPrompted(options)) await confirmPreviewed(`Delete ${name}`, await admin.previews.deleteTopic(name), options)
      else await admin.deleteTopic(name)
      note(`${name} deleted`)
    }
  })
}

/** Formats topic settings as `key=value` text for a table, without the usual partitioner. Other output formats get the object unchanged. */
function formatConfigs(configs: Readonly<Record<string, string>>, options: GlobalOptions): unknown {
  if (options.output !== 'table') return configs
  return Object.entries(configs)
    .filter(([key, value]) => key !== 'partitioner' || value !== NEW_TOPIC_PARTITIONER)
    .map(([key, value]) => `${key}=${value}`)
    .join(' ')
}
