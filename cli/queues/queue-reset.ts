/** `tidemark queue reset`, `tidemark queue set-filter` and `tidemark queue delete`. */
import type { Command } from 'commander'
import type { QueueName, QueueResetTarget } from '../../client/index.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { sqsGroupOf } from '../../protocol/jobs/queue-rules.ts'
import { collect, plural, wholeNumber } from '../terminal/arguments.ts'
import { parseOffsetRange } from '../records/consume-offset.ts'
import { type GlobalOptions, withClient } from '../connection/connect.ts'
import { note, printRows } from '../terminal/output.ts'
import { isPrompted } from '../terminal/previewed.ts'
import { confirm } from '../terminal/prompt.ts'
import { describeOrNote } from './missing-queue.ts'

interface ResetFlags {
  readonly group: string
  readonly to: string
  readonly partition: readonly string[]
  readonly dryRun?: boolean
}

interface FilterFlags {
  readonly group: string
  readonly filter: readonly string[]
  readonly none?: boolean
}

export function addQueueReset(queue: Command): void {
  queue
    .command('reset <topic>')
    .description('restart a queue at another position; every record from that position on becomes a new job')
    .requiredOption('-g, --group <group>', 'the worker group (required)')
    .requiredOption('--to <target>', 'earliest, latest, an offset, or a time such as @-1h')
    .option('-p, --partition <number>', 'only this partition; may be repeated', collect, [] as readonly string[])
    .option('--dry-run', 'show the new offsets and change nothing')
    .action((topic: string, flags: ResetFlags, command: Command) => reset(topic, flags, command.optsWithGlobals()))
  queue
    .command('set-filter <topic>')
    .description('replace the filter of a queue, keeping its position; stop its workers first')
    .requiredOption('-g, --group <group>', 'the worker group (required)')
    .option('--filter <condition>', 'a condition such as header.type=order.*; may be repeated', collect, [] as readonly string[])
    .option('--none', 'remove the filter')
    .action((topic: string, flags: FilterFlags, command: Command) => setFilter(topic, flags, command.optsWithGlobals()))
  queue
    .command('delete <topic>')
    .description('delete the state of a queue, keeping its records and dead letters')
    .requiredOption('-g, --group <group>', 'the worker group (required)')
    .action((topic: string, { group }: { group: string }, command: Command) => remove({ topic, group }, command.optsWithGlobals()))
}

async function reset(topic: string, { group, to, partition, dryRun = false }: ResetFlags, options: GlobalOptions): Promise<void> {
  const target = parseTarget(to, Date.now())
  const partitions = partition.length === 0 ? {} : { partitions: partition.map((one) => wholeNumber(one, '--partition')) }
  if (typeof target === 'object' && 'at' in target) note(`the target time is ${new Date(target.at).toISOString()}`)
  await withClient(options, async ({ admin }) => {
    const name = { topic, group }
    let positions = await admin.queues.reset(name, target, { ...partitions, dryRun: true })
    await describeOrNote(admin, name, 'the reset creates one')
    if (!dryRun) {
      const effect = target === 'latest' ? '' : letterEffect(name)
      await confirm(`Reset ${plural(positions.length, 'partition')} of ${topic} for group ${group} to ${to}${effect}`, options)
      // Jobs that were added during the prompt stay. The start of a log cannot move back, so it needs no such bound.
      const isBound = isPrompted(options) && target !== 'earliest'
      positions = await (isBound ? admin.queues.reset(name, { positions }) : admin.queues.reset(name, target, partitions))
    }
    await printRows(positions, options.output)
    if (dryRun) note('nothing was changed (--dry-run)')
  })
}

/** The addition to a confirmation if the queue may track which dead letters are resolved, in a dead-letter topic or in a target. */
function letterEffect({ topic, group }: QueueName): string {
  const mayTrackLetters = topic.endsWith('.dead') || group.startsWith('dead.') || group === sqsGroupOf(topic)
  return mayTrackLetters ? ' (any redriven or dropped dead letters in this topic can reappear, and be redriven again)' : ''
}

function parseTarget(text: string, nowMs: number): QueueResetTarget {
  if (text === 'earliest' || text === 'latest') return text
  if (/^\d+$/.test(text)) return { offset: BigInt(text) }
  const range = text.startsWith('@') ? parseOffsetRange(text, nowMs) : undefined
  if (range?.from.kind === 'time' && range.to === undefined) return { at: range.from.timestampMs }
  throw new TidemarkError('USAGE', `--to is ${JSON.stringify(text)}, expected earliest, latest, @time or an offset`)
}

async function setFilter(topic: string, { group, filter, none = false }: FilterFlags, options: GlobalOptions): Promise<void> {
  if (none === filter.length > 0) throw new TidemarkError('USAGE', 'use either --filter or --none')
  await withClient(options, async ({ admin }) => {
    await describeOrNote(admin, { topic, group })
    await admin.queues.setFilter({ topic, group }, filter)
  })
  note(none ? 'filter removed' : 'filter set')
}

async function remove(name: QueueName, options: GlobalOptions): Promise<void> {
  await confirm(`Delete the queue of group ${name.group} on topic ${name.topic}${letterEffect(name)}`, options)
  await withClient(options, ({ admin }) => admin.queues.delete(name))
  note('queue deleted')
}
