/** `tidemark queue dead …`: lists, redrives and drops the dead letters of a group. */
import type { Command } from 'commander'
import type { DeadLetter, DeadLetterResult, DeadLetterSkipReason, RedriveOptions, SkippedDeadLetter } from '../../client/index.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { recordJson } from '../../protocol/json/record-json.ts'
import { parseTime } from '../../protocol/text/times.ts'
import { asUsage, plural, wholeNumber } from '../terminal/arguments.ts'
import { type DecodeFlags, recordDecoderOf, withDecodeOptions } from '../schemas/schema-options.ts'
import { type GlobalOptions, interruptSignal, withClient } from '../connection/connect.ts'
import { note, type OutputFormat, printRows, type Row } from '../terminal/output.ts'
import { confirm } from '../terminal/prompt.ts'
import { noteIfNoDeadLetterTopic } from './missing-queue.ts'

interface DeadFlags extends DecodeFlags {
  readonly group: string
  readonly reason?: string
  readonly key?: string
  readonly since?: string
  readonly num?: string
  readonly rate?: string
  readonly dryRun?: boolean
  readonly allGroups?: boolean
}

type Change = 'redrive' | 'drop'

const PAST_TENSE: Readonly<Record<Change, string>> = { redrive: 'redriven', drop: 'dropped' }

const SKIP_REASON_TEXT: Readonly<Record<DeadLetterSkipReason, string>> = {
  exhausted: 'already redriven three times',
  superseded: 'the key has a newer value or was deleted',
  unverifiable: 'the topic is compacted and the original record is no longer in it',
  'no-key': 'the topic is compacted and the record has no key',
  'no-schema': 'the record does not have the schema that the topic requires',
  'too-large': 'larger than max.message.bytes, even compressed, or than max.decompressed.message.bytes',
  'no-partition': 'the original partition does not exist',
  leased: 'leased by a worker',
}

/** For each skip reason, the maximum number of skipped dead letters whose original partition and offset are printed. */
const EXAMPLES_MAX = 5

/**
 * The intervals between progress reports. Reports are frequent on a terminal, where each overwrites the last, and rare when standard error
 * is redirected.
 */
const PROGRESS_TERMINAL_MS = 200
const PROGRESS_LOG_MS = 10_000

export function addQueueDead(queue: Command): void {
  const dead = queue.command('dead').description('list, redrive or drop dead letters')
  withDecodeOptions(withFilterOptions(dead.command('list <topic>').description('list dead letters and their failure reasons'))).action(
    (topic: string, flags: DeadFlags, command: Command) => list(topic, flags, command.optsWithGlobals()),
  )
  withChangeOptions(dead.command('redrive <topic>').description('write dead letters back to their original partitions'))
    .option('--all-groups', 'deliver the records to every queue, consumer group, webhook and route, not only to --group')
    .action((topic: string, flags: DeadFlags, command: Command) => change('redrive', topic, flags, command.optsWithGlobals()))
  withChangeOptions(dead.command('drop <topic>').description('discard dead letters permanently')).action(
    (topic: string, flags: DeadFlags, command: Command) => change('drop', topic, flags, command.optsWithGlobals()),
  )
}

function withFilterOptions(command: Command): Command {
  return command
    .requiredOption('-g, --group <group>', 'the group or webhook that dead-lettered the records (required)')
    .option('--reason <text>', 'only dead letters whose failure reason contains this text')
    .option('--key <key>', 'only dead letters with this key')
    .option('--since <time>', 'only records dead-lettered since this time, such as -2h or 2026-01-31')
    .option('-n, --num <count>', 'maximum number of dead letters')
}

function withChangeOptions(command: Command): Command {
  return withFilterOptions(command)
    .option('--rate <count>', 'maximum number of dead letters per second')
    .option('--dry-run', 'count the dead letters and change nothing; does not check the write permission')
}

function list(topic: string, flags: DeadFlags, options: GlobalOptions): Promise<void> {
  return withClient(options, async (tm) => {
    const { admin } = tm
    const decoder = await recordDecoderOf(tm, flags)
    const letters: DeadLetter[] = []
    const onLetter = (letter: DeadLetter): void => void letters.push(letter)
    const selection = { ...optionsOf(flags), max: wholeNumber(flags.num ?? '100', '--num') }
    await admin.queues.deadLetters.list({ topic, group: flags.group }, { ...selection, onLetter, signal: interruptSignal() })
    const rows = await Array.fromAsync(letters, async (letter) => ({
      ...rowOf(letter, options.output),
      ...(await decoder?.fieldsOf(letter, options.output)),
    }))
    await printRows(rows, options.output)
    if (letters.length === 0 && options.output === 'table')
      note(`no unresolved dead letters of group ${flags.group} on topic ${topic} match`)
    if (letters.length === 0) await noteIfNoDeadLetterTopic(admin, { topic, group: flags.group })
    if (letters.length === selection.max) note(`showing the first ${plural(letters.length, 'letter')}; there may be more: raise --num`)
  })
}

function rowOf({ origin, timestamp, attempts, redriven, reason, key, value }: DeadLetter, format: OutputFormat): Row {
  const about = { partition: origin.partition, offset: origin.offset, since: new Date(timestamp).toISOString(), attempts, redriven, reason }
  if (format === 'table') return { ...about, key: key?.toString(), value: value?.toString() }
  const { headers: _, ...content } = recordJson({ key, value, headers: [] })
  return { ...about, ...content }
}

async function change(action: Change, topic: string, flags: DeadFlags, options: GlobalOptions): Promise<void> {
  const selection = optionsOf(flags)
  // A redrive loses nothing, so a script may run it without --yes.
  const isAsked = !flags.dryRun && options.yes !== true && (action === 'drop' || process.stdin.isTTY)
  await withClient(options, async ({ admin }) => {
    const name = { topic, group: flags.group }
    const preview = isAsked ? await admin.queues.deadLetters[action](name, { ...selection, dryRun: true }) : undefined
    if (preview !== undefined) await confirm(`${questionOf(action, preview)} of group ${flags.group} on topic ${topic}`, options)
    const report = new Report(flags.dryRun ? `would be ${PAST_TENSE[action]} (--dry-run)` : PAST_TENSE[action])
    const callbacks = { onProgress: report.progress.bind(report), onSkip: report.skipped.bind(report), signal: interruptSignal() }
    const confirmed = { ...selection, bounds: preview?.bounds }
    const result = await admin.queues.deadLetters[action](name, { ...confirmed, ...callbacks }).catch((error: unknown) => {
      report.interrupt()
      throw error
    })
    report.finish(result)
    if (result.count === 0) await noteIfNoDeadLetterTopic(admin, name)
  })
}

/** The count includes the letters that the dry run skipped, because the reason for skipping one may end before the answer. */
function questionOf(action: Change, { count, skipped }: DeadLetterResult): string {
  const total = Object.values(skipped).reduce((sum, one) => sum + one, count)
  return `${action === 'drop' ? 'Drop' : 'Redrive'} ${total > count ? 'up to ' : ''}${plural(total, 'dead letter')}`
}

/** Prints the progress and the result of a redrive or drop on standard error. */
class Report {
  readonly #verb: string
  readonly #examples = new Map<DeadLetterSkipReason, string[]>()
  #latest: DeadLetterResult | undefined
  #printedMs = performance.now()

  constructor(verb: string) {
    this.#verb = verb
  }

  skipped({ reason, origin }: SkippedDeadLetter): void {
    const examples = this.#examples.get(reason) ?? []
    if (examples.length < EXAMPLES_MAX) this.#examples.set(reason, [...examples, `${origin.partition}:${origin.offset}`])
  }

  progress(result: DeadLetterResult): void {
    this.#latest = result
    const { isTTY } = process.stderr
    if (performance.now() - this.#printedMs < (isTTY ? PROGRESS_TERMINAL_MS : PROGRESS_LOG_MS)) return
    this.#printedMs = performance.now()
    process.stderr.write(`${plural(result.count, 'record')} ${this.#verb} so far${isTTY ? '\r' : '\n'}`)
  }

  finish({ count, skipped }: DeadLetterResult, prefix = '', suffix = ''): void {
    if (process.stderr.isTTY) process.stderr.clearLine(0)
    note(`${prefix}${plural(count, 'record')} ${this.#verb}${suffix}`)
    for (const [reason, examples] of this.#examples) {
      const origins = [...examples, ...(skipped[reason] > examples.length ? ['…'] : [])].join(', ')
      note(`${plural(skipped[reason], 'record')} skipped: ${SKIP_REASON_TEXT[reason] ?? reason} (partition:offset ${origins})`)
    }
  }

  /** Prints the totals after an error or interrupt. They are a lower bound, because the request in flight may also have taken effect. */
  interrupt(): void {
    if (this.#latest !== undefined) this.finish(this.#latest, 'stopped early: at least ', '; run the command again for the rest')
  }
}

function optionsOf({ reason, key, since, num, rate, dryRun, allGroups }: DeadFlags): RedriveOptions {
  const perSecond = Number(rate)
  if (rate !== undefined && !(perSecond > 0))
    throw new TidemarkError('USAGE', `--rate is ${JSON.stringify(rate)}, expected a number above 0`)
  return {
    ...(reason !== undefined && { reason }),
    ...(key !== undefined && { key }),
    ...(since !== undefined && { since: asUsage(() => parseTime(since, Date.now()), '--since: ') }),
    ...(num !== undefined && { max: wholeNumber(num, '--num') }),
    ...(rate !== undefined && { rate: perSecond }),
    ...(dryRun !== undefined && { dryRun }),
    ...(allGroups !== undefined && { allGroups }),
  }
}
