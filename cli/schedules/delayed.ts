/** `tidemark delayed …`: counts, lists and cancels delayed records. */
import type { Command } from 'commander'
import type { DelayedFilter, DelayedRecord } from '../../client/index.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { isoOf, parseTime } from '../../protocol/text/times.ts'
import { asUsage, collect, plural, wholeNumber } from '../terminal/arguments.ts'
import { type DecodeFlags, recordDecoderOf, withDecodeOptions } from '../schemas/schema-options.ts'
import { type GlobalOptions, withClient } from '../connection/connect.ts'
import { note, printOne, printRows, type Row } from '../terminal/output.ts'
import { confirm } from '../terminal/prompt.ts'

interface FilterFlags {
  readonly key?: string
  readonly dueFrom?: string
  readonly dueBefore?: string
}

interface ListFlags extends FilterFlags, DecodeFlags {
  readonly num: string
  readonly after?: string
}

interface CancelFlags extends FilterFlags {
  readonly id?: readonly string[]
  readonly all?: boolean
  readonly dryRun?: boolean
}

/** A table shows this many characters of a key or value. */
const CELL_LENGTH_MAX = 80

export function addDelayed(program: Command): void {
  const delayed = program.command('delayed').description('count, list and cancel delayed records')
  delayed
    .command('count [topic]')
    .description('count the undelivered delayed records of a topic, or of every topic that has any')
    .action((topic: string | undefined, _flags: object, command: Command) => count(topic, command.optsWithGlobals()))
  withDecodeOptions(withFilter(delayed.command('list <topic>').description('list delayed records in due order')))
    .option('-n, --num <count>', 'the maximum number of records', '100')
    .option('--after <id>', 'continue after the record with this id')
    .action((topic: string, flags: ListFlags, command: Command) => list(topic, flags, command.optsWithGlobals()))
  withFilter(delayed.command('cancel <topic>').description('cancel delayed records, so that they are never delivered'))
    .option('--id <id>', 'the record with this id; may be repeated', collect)
    .option('--all', 'all delayed records of the topic')
    .option('--dry-run', 'count the records without cancelling them')
    .action((topic: string, flags: CancelFlags, command: Command) => cancel(topic, flags, command.optsWithGlobals()))
}

function withFilter(command: Command): Command {
  return command
    .option('-k, --key <key>', 'only records with exactly this key')
    .option('--due-from <time>', 'only records due at or after this time, such as 2030-01-31T08:00:00Z')
    .option('--due-before <time>', 'only records due before this time')
}

function filterOf({ key, dueFrom, dueBefore }: FilterFlags): DelayedFilter {
  const timeOf = (text: string | undefined, flag: string): Date | undefined =>
    text === undefined ? undefined : new Date(asUsage(() => parseTime(text, Date.now()), `${flag}: `))
  return { key, dueFrom: timeOf(dueFrom, '--due-from'), dueBefore: timeOf(dueBefore, '--due-before') }
}

function count(topic: string | undefined, options: GlobalOptions): Promise<void> {
  return withClient(options, async ({ admin }) => {
    if (topic !== undefined) return printOne({ ...(await admin.delayed.count(topic)) }, options.output)
    const counts = await admin.delayed.count()
    return printRows(
      counts.map((one) => ({ ...one })),
      options.output,
    )
  })
}

/**
 * Prints the delayed records of a topic. `jsonl` output is streamed, so it suits any number of records. The other formats are buffered and
 * printed at the end.
 */
function list(topic: string, flags: ListFlags, options: GlobalOptions): Promise<void> {
  const { output } = options
  const max = wholeNumber(flags.num, '--num')
  if (max === 0) throw new TidemarkError('USAGE', '--num is 0, expected a number above 0')
  const selection = { ...filterOf(flags), after: flags.after, limit: max + 1 }
  return withClient(options, async (tm) => {
    const { admin } = tm
    const decoder = await recordDecoderOf(tm, flags)
    const rows: Row[] = []
    let [listed, lastId] = [0, '']
    for await (const record of admin.delayed.list(topic, selection)) {
      if (++listed > max) break
      lastId = record.id
      const decoded = await decoder?.fieldsOf({ topic, key: record.rawKey, value: record.raw, headers: record.headers }, output)
      if (output === 'jsonl') await printOne({ ...record.toJSON(), ...decoded }, output)
      else rows.push(output === 'table' ? tableRow(record, decoded) : { ...record.toJSON(), ...decoded })
    }
    await printRows(rows, output)
    if (listed > max) note(`there are more records: raise --num, or continue with --after ${lastId}`)
  })
}

function tableRow({ id, deliverAt, partition, rawKey, raw }: DelayedRecord, decoded: Row = {}): Row {
  const shortened = (content: unknown): string | undefined => {
    const text = content?.toString()
    return text !== undefined && text.length > CELL_LENGTH_MAX ? `${text.slice(0, CELL_LENGTH_MAX)}…` : text
  }
  return { id, due: isoOf(deliverAt), partition, key: shortened(decoded.key ?? rawKey), value: shortened(decoded.value ?? raw) }
}

function cancel(topic: string, flags: CancelFlags, options: GlobalOptions): Promise<void> {
  const { id: ids, all, dryRun = false } = flags
  const filter = filterOf(flags)
  const hasFilter = Object.values(filter).some((value) => value !== undefined)
  if ([ids !== undefined, hasFilter, all].filter(Boolean).length !== 1)
    throw new TidemarkError('USAGE', 'select the records with exactly one of --id, a filter (--key, --due-from, --due-before), and --all')
  const selection = { ...filter, ids, all }
  return withClient(options, async ({ admin }) => {
    const confirmed = async (): Promise<{ readonly bounds?: string }> => {
      const { cancelled, bounds } = await admin.delayed.cancel(topic, { ...selection, dryRun: true })
      if (bounds === undefined && ids === undefined)
        throw new TidemarkError('UPGRADE_REQUIRED', 'cannot exclude newer records until every node is upgraded: use --id, or pass --yes')
      await confirm(`Cancel ${plural(cancelled, 'delayed record')} of ${topic}`, options)
      return bounds === undefined ? {} : { bounds }
    }
    const previewed = dryRun || options.yes === true ? {} : await confirmed()
    const { bounds: _, ...result } = await admin.delayed.cancel(topic, { ...selection, ...previewed, dryRun })
    if (options.output !== 'table') return printOne({ topic, ...result, dryRun }, options.output)
    const records = `${result.lowerBound ? 'at least ' : ''}${plural(result.cancelled, 'delayed record')}`
    note(dryRun ? `${records} would be cancelled (--dry-run)` : `${records} cancelled`)
    if (result.delivering > 0) note(`${plural(result.delivering, 'record')} cannot be cancelled: delivery has begun`)
    const missing = new Set(ids).size - result.cancelled - result.delivering
    if (missing > 0 && !result.lowerBound) note(`${plural(missing, 'id')} not found: already delivered or cancelled, or of another topic`)
  })
}
