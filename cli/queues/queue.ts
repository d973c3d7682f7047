/** `tidemark queue …`: inspects and manages queues, runs workers, and handles dead letters. */
import type { Command } from 'commander'
import type { Admin, PartitionBacklog, QueueDescription } from '../../client/index.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { isoOf } from '../../protocol/text/times.ts'
import { plural, wholeNumber } from '../terminal/arguments.ts'
import { parseConsumeFormat } from '../records/consume-format.ts'
import { type DecodeFlags, recordDecoderOf, withDecodeOptions } from '../schemas/schema-options.ts'
import { type GlobalOptions, withClient } from '../connection/connect.ts'
import { roughly } from '../groups/group.ts'
import { note, printRows, type Row, write } from '../terminal/output.ts'
import { confirmPreviewed, isPrompted } from '../terminal/previewed.ts'
import { confirm } from '../terminal/prompt.ts'
import { describeExisting, describeOrNote, noQueueMessage } from './missing-queue.ts'
import { addQueueAdd } from './queue-add.ts'
import { addQueueDead } from './queue-dead.ts'
import { addQueueFind, statsByKey } from './queue-find.ts'
import { addQueueJob, retryOneJob } from './queue-job.ts'
import { addQueueReset } from './queue-reset.ts'
import { addQueueWork } from './queue-work.ts'

interface PeekFlags extends DecodeFlags {
  readonly group: string
  readonly num: string
  readonly partition: string
}

export function addQueue(program: Command): void {
  const queue = program.command('queue').description('manage queues, run workers and handle dead letters')
  queue
    .command('list')
    .description('list all queues')
    .action((_flags: object, command: Command) => list(command.optsWithGlobals()))
  queue
    .command('stats <topic>')
    .description('show job counts, totals, warnings and the expected wait for each partition')
    .requiredOption('-g, --group <group>', 'the worker group (required)')
    .option('--by-key', 'instead, show the keys with the most unfinished jobs')
    .option('-n, --num <count>', 'with --by-key, the number of keys', '20')
    .action((topic: string, { group, byKey, num }: { group: string; byKey?: true; num: string }, command: Command) => {
      const options = command.optsWithGlobals<GlobalOptions>()
      return byKey ? statsByKey({ topic, group }, wholeNumber(num, '--num'), options) : stats(topic, group, options)
    })
  withDecodeOptions(queue.command('peek <topic>'))
    .description('show the oldest unfinished jobs without leasing them')
    .requiredOption('-g, --group <group>', 'the worker group (required)')
    .option('-p, --partition <number>', 'the partition to show', '0')
    .option('-n, --num <count>', 'maximum number of jobs', '10')
    .action((topic: string, flags: PeekFlags, command: Command) => peek(topic, flags, command.optsWithGlobals()))
  queue
    .command('retry <id|topic>')
    .description(
      'run a failed job again, or exit with status 4 if it has not failed; with only a topic and a group, end the backoff of all jobs',
    )
    .option('-g, --group <group>', 'the worker group (required with a topic)')
    .option('--id <text>', 'your own id for the failed job')
    .option('-p, --partition <number>', "the partition of the failed job's record")
    .option('--offset <offset>', "the offset of the failed job's record")
    .action((idOrTopic: string, { group }: { group?: string }, command: Command) => {
      const options = command.optsWithGlobals<GlobalOptions>()
      return retryOneJob(idOrTopic, options) ?? retry(idOrTopic, group, options)
    })
  queue
    .command('purge <topic>')
    .description('discard all waiting jobs; leased jobs are not affected without --complete')
    .requiredOption('-g, --group <group>', 'the worker group (required)')
    .option('--complete', "also discard leased jobs, and cancel the topic's delayed records")
    .option('--free-dedupe', 'let other jobs use the --dedupe values of the purged ones')
    .action((topic: string, { group }: { group: string }, command: Command) => purge(topic, group, command.optsWithGlobals()))
  addQueueAdd(queue)
  addQueueFind(queue)
  addQueueJob(queue)
  addQueueReset(queue)
  addQueueWork(queue)
  addQueueDead(queue)
}

function list(options: GlobalOptions): Promise<void> {
  return withClient(options, async ({ admin }) => {
    const all = await admin.queues.describe()
    const byQueue = Map.groupBy(all, ({ topic, group }) => JSON.stringify([topic, group]))
    await printRows(
      [...byQueue.values()].map((partitions) => ({
        topic: partitions[0]?.topic,
        group: partitions[0]?.group,
        partitions: partitions.length,
        ...countsOf(partitions, all, options),
      })),
      options.output,
    )
    noteWarnings(all, options)
  })
}

function stats(topic: string, group: string, options: GlobalOptions): Promise<void> {
  return withClient(options, async ({ admin }) => {
    const partitions = await admin.queues.describe({ topic, group })
    if (partitions.length === 0) note(await noQueueMessage(admin, { topic, group }))
    const failed = partitions.find(({ error }) => error !== undefined)
    const backlogs = failed === undefined && partitions.length > 0 ? await backlogsOf(admin, topic) : []
    await printRows(
      partitions.map((one) => ({
        partition: one.partition,
        ...countsOf([one], partitions, options),
        ...backlogOf(backlogs[one.partition], group, options),
        ...(partitions.some(({ error }) => error !== undefined) && { error: one.error?.code }),
      })),
      options.output,
    )
    noteWarnings(partitions, options)
    if (failed?.error !== undefined) throw failed.error
  })
}

/** Checks the topic's settings first, because older clusters do not have the call. */
async function backlogsOf(admin: Admin, topic: string): Promise<PartitionBacklog[]> {
  return 'backlog.max.records' in (await admin.describeTopic(topic)).configs ? admin.backlog(topic) : []
}

/** The columns of a queue that counts toward a backlog limit. */
function backlogOf(backlog: PartitionBacklog | undefined, group: string, { output }: GlobalOptions): Row {
  const own = backlog?.groups.find((one) => one.group === group)
  if (backlog === undefined || own === undefined) return {}
  const { records, drainRate, expectedWaitMs } = own
  if (output !== 'table') return { backlog: records, backlogLimit: backlog.limit, drainRate, expectedWaitMs: expectedWaitMs ?? null }
  return { backlog: `${records}/${backlog.limit}`, 'expected-wait': expectedWaitMs === undefined ? 'unknown' : roughly(expectedWaitMs) }
}

/** Prints filters and warnings below a table. The other output formats include them in the rows. */
function noteWarnings(partitions: readonly QueueDescription[], { output }: GlobalOptions): void {
  if (output !== 'table') return
  for (const own of Map.groupBy(partitions, ({ topic, group }) => `${topic} ${group}`).values()) {
    const { topic, group, filter } = own[0] as QueueDescription
    const unchecked = own.reduce((sum, one) => sum + one.unchecked, 0)
    const caveat = unchecked === 0 ? '' : `; ready includes ${plural(unchecked, 'record')} not yet tested against it`
    if (filter.length > 0) note(`group ${group} on ${topic} has the filter ${JSON.stringify(filter)}${caveat}`)
  }
  for (const { message } of partitions.flatMap(({ warnings }) => warnings)) note(`warning: ${message}`)
}

/**
 * Sums the partitions into one row: formatted for a table, or as raw numbers for the other formats. `all` has the partitions of all rows,
 * and decides which optional columns a table has.
 */
function countsOf(partitions: readonly QueueDescription[], all: readonly QueueDescription[], { output }: GlobalOptions): Row {
  const sum = (of: (one: QueueDescription) => number): number => partitions.reduce((total, one) => total + of(one), 0)
  const oldestMs = Math.max(0, ...partitions.map((one) => one.oldestMs))
  const isPaused = partitions.some(({ paused }) => paused)
  const optional = (name: 'blocked' | 'filtered' | 'superseded' | 'duplicates' | 'overdue'): Row =>
    output !== 'table' || all.some((one) => one[name] > 0) ? { [name]: sum((one) => one[name]) } : {}
  return {
    ready: sum(({ ready }) => ready),
    ...optional('blocked'),
    delayed: sum(({ delayed }) => delayed),
    leased: sum(({ leased }) => leased),
    dead: sum(({ dead }) => dead),
    ...(output === 'table' ? { oldest: roughly(oldestMs), ...(isPaused && { paused: 'yes' }) } : { oldestMs, paused: isPaused }),
    completed: sum(({ completed }) => completed),
    failed: sum(({ failed }) => failed),
    [output === 'table' ? 'dead-lettered' : 'deadLettered']: sum(({ deadLettered }) => deadLettered),
    expired: sum(({ expired }) => expired),
    ...optional('filtered'),
    ...optional('superseded'),
    ...optional('duplicates'),
    ...optional('overdue'),
    ...(output !== 'table' && {
      filter: partitions[0]?.filter,
      unchecked: sum(({ unchecked }) => unchecked),
      compacted: sum(({ compacted }) => compacted),
      purged: sum(({ purged }) => purged),
      cancelled: sum(({ cancelled }) => cancelled),
      warnings: partitions.flatMap(({ warnings }) => warnings),
    }),
  }
}

function peek(topic: string, flags: PeekFlags, options: GlobalOptions): Promise<void> {
  const { group, num, partition } = flags
  const max = wholeNumber(num, '--num')
  const partitionNumber = wholeNumber(partition, '--partition')
  return withClient(options, async (tm) => {
    const { admin } = tm
    const decoder = await recordDecoderOf(tm, flags)
    const jobs = await admin.queues.peek({ topic, group }, partitionNumber, { max })
    const others = (await describeOrNote(admin, { topic, group })).filter((one) => one.partition !== partitionNumber && one.oldestMs > 0)
    if (others.length > 0)
      note(`this is partition ${partitionNumber}; for unfinished jobs in ${plural(others.length, 'other partition')}, use --partition`)
    if (options.output === 'jsonl') {
      const render = parseConsumeFormat('json')
      for (const job of jobs) await write(render(job, await decoder?.select(job)))
      return
    }
    const hasRetries = jobs.some(({ nextAttemptAt, errors }) => (nextAttemptAt ?? errors) !== undefined)
    const rows = await Array.fromAsync(jobs, async (job) => {
      const { offset, state, attempts, worker, key, value } = job
      const decoded = await decoder?.fieldsOf(job, options.output)
      const { nextAttemptAt, errors } = job
      const columns = { 'next attempt': nextAttemptAt && isoOf(nextAttemptAt), 'last error': errors?.at(-1)?.reason }
      const retry = options.output === 'table' ? hasRetries && columns : { nextAttemptAt, errors }
      return { offset, state, attempts, worker: worker || undefined, key: key?.toString(), value: value?.toString(), ...decoded, ...retry }
    })
    await printRows(rows, options.output)
  })
}

function retry(topic: string, group: string | undefined, options: GlobalOptions): Promise<void> {
  if (group === undefined) throw new TidemarkError('USAGE', 'name a job by its id, or a queue by its topic with --group')
  return withClient(options, async ({ admin }) => {
    const partitions = await describeExisting(admin, { topic, group })
    await admin.queues.retryNow({ topic, group })
    const count = partitions.reduce((sum, { delayed }) => sum + delayed, 0)
    const wasPaused = partitions.some(({ warnings }) => warnings.some(({ code }) => code === 'QUEUE_RATE_LIMITED'))
    note(`${plural(count, 'job')} will be retried now${wasPaused ? '; the rate-limit pause has ended' : ''}`)
  })
}

async function purge(
  topic: string,
  group: string,
  options: GlobalOptions & { readonly complete?: boolean; readonly freeDedupe?: boolean },
): Promise<void> {
  const jobs = `jobs of group ${group} on topic ${topic}`
  const isPreviewed = isPrompted(options)
  if (!isPreviewed)
    await confirm(
      options.complete
        ? `Discard all waiting and leased ${jobs}, and cancel its delayed records unless the topic has other groups (consumers without a group are not detected, and will not receive them)`
        : `Discard all waiting ${jobs}`,
      options,
    )
  await withClient(options, async ({ admin }) => {
    // Report a mistyped name instead of creating a queue for it.
    await describeExisting(admin, { topic, group })
    const { freeDedupe = false, complete = false } = options
    if (isPreviewed) {
      const change = await admin.previews.purgeQueue({ topic, group }, { freeDedupe, complete })
      return note(`${plural(await confirmPreviewed(`Purge the ${jobs}`, change, options), 'job')} purged`)
    }
    if (options.complete !== true) return note(`${plural(await admin.queues.purge({ topic, group }, { freeDedupe }), 'job')} purged`)
    const { purged, delayedCancelled, delayedKept } = await admin.queues.purgeCompletely({ topic, group }, { freeDedupe })
    note(`${plural(purged, 'job')} purged, ${plural(delayedCancelled, 'delayed record')} cancelled`)
    if (delayedKept > 0)
      note(`${plural(delayedKept, 'delayed record')} kept, because the topic has other readers; see: tidemark delayed cancel --help`)
  })
}
