/** `tidemark group reset`: previews an offset reset, applies it, and prints the commands that undo it. */
import type { Command } from 'commander'
import type { ResetOptions, ResetResult, ResetTarget, Tidemark, Time } from '../../client/index.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { collect, quoted, wholeNumber } from '../terminal/arguments.ts'
import { commandFor } from '../command-line.ts'
import { parseOffsetRange } from '../records/consume-offset.ts'
import { type GlobalOptions, withClient } from '../connection/connect.ts'
import { note, printRows } from '../terminal/output.ts'
import { confirm } from '../terminal/prompt.ts'

export interface Selection {
  readonly topic: string
  readonly partitions?: readonly number[]
}

interface ResetFlags {
  readonly to: string
  readonly topic: readonly string[]
  readonly dryRun?: boolean
}

export function addGroupReset(group: Command): void {
  group
    .command('reset <group>')
    .description('reset the committed offsets of a group; active members restart at the new offsets')
    .addHelpText(
      'after',
      `
Prints the command that undoes the reset. Kafka consumers must leave the group first.`,
    )
    .requiredOption(
      '--to <target>',
      'earliest, latest, @time, +n or -n (from the committed offset), an offset, or topic:partition=offset,…',
    )
    .option(
      '--topic <topic[:partitions]>',
      'reset only this topic, such as orders or orders:0,2; repeatable',
      collect,
      [] as readonly string[],
    )
    .option('--dry-run', 'show the new offsets without changing them')
    .action((name: string, flags: ResetFlags, command: Command) => reset(name, flags, command.optsWithGlobals()))
}

async function reset(name: string, flags: ResetFlags, options: GlobalOptions): Promise<void> {
  const target = parseTarget(flags.to, Date.now())
  const selected = flags.topic.length === 0 ? {} : { topics: flags.topic.map(selectionOf) }
  if (typeof target === 'object' && 'at' in target) note(`target time: ${new Date(target.at).toISOString()}`)
  await withClient(options, async (tm) => {
    const resolved = typeof target === 'object' && 'all' in target ? await sameOffsetTarget(tm, name, target.all, selected) : target
    const preview = await tm.admin.groups.resetOffsets(name, resolved, { ...selected, dryRun: true })
    if (preview.length === 0)
      throw new TidemarkError('GROUP_ID_NOT_FOUND', `group ${name} has no partitions to reset: select topics with --topic`)
    if (flags.dryRun) {
      await print(preview, options)
      note('nothing was changed (--dry-run)')
      throwFirst(preview)
      return
    }
    const ask = async (planned: readonly ResetResult[]): Promise<void> => {
      if (process.stdin.isTTY) await print(planned, options)
      await confirm(`Reset the offsets of ${planned.length} partitions of group ${name}`, options)
    }
    const results = await tm.admin.groups.resetOffsets(name, resolved, { ...selected, ...(!options.yes && { confirm: ask }) })
    await print(results, options)
    for (const line of undoOf(name, results)) note(`undo: ${commandFor(options.bootstrap)} group ${line} --yes`)
    throwFirst(results)
  })
}

function throwFirst(results: readonly ResetResult[]): void {
  const failed = results.find(({ error }) => error !== undefined)
  if (failed?.error !== undefined) throw failed.error
}

type ParsedTarget = Exclude<ResetTarget, { group: string } | { at: Time }> | { readonly at: number } | { readonly all: bigint }

/**
 * Parses the `--to` option. A plain offset is returned in the field `all`, and applies to every selected partition. Throws `USAGE` for an
 * invalid target.
 */
export function parseTarget(text: string, nowMs: number): ParsedTarget {
  if (text === 'earliest' || text === 'start') return 'earliest'
  if (text === 'latest' || text === 'end') return 'latest'
  if (/^[+-]\d{1,15}$/.test(text)) return { shift: Number(text) }
  if (/^\d+$/.test(text)) return { all: BigInt(text) }
  if (text.startsWith('@')) {
    const { from, to } = parseOffsetRange(text, nowMs)
    if (from.kind === 'time' && to === undefined) return { at: from.timestampMs }
  }
  const named = text.split(',').map((part) => /^(.+):(\d+)=(\d+)$/.exec(part))
  if (named.every((match) => match !== null))
    return {
      offsets: named.map(([, topic = '', partition = '', offset = '']) => ({
        topic,
        partition: Number(partition),
        offset: BigInt(offset),
      })),
    }
  throw new TidemarkError(
    'USAGE',
    `invalid reset target ${JSON.stringify(text)}: use earliest, latest, @time, +n, -n, an offset, or topic:partition=offset,…`,
  )
}

/** Parses a `--topic` value: a topic with an optional partition list, such as `orders` or `orders:0,2`. */
export function selectionOf(text: string): Selection {
  const [topic = '', partitions] = text.split(':')
  if (partitions === undefined) return { topic }
  if (partitions === '') throw new TidemarkError('USAGE', `--topic ${text} lists no partitions; omit the colon to select all`)
  return { topic, partitions: partitions.split(',').map((one) => wholeNumber(one.trim(), '--topic')) }
}

/**
 * Builds a reset target with the same offset for every selected partition. Uses a dry-run reset to find out which partitions are selected.
 */
async function sameOffsetTarget({ admin }: Tidemark, name: string, offset: bigint, selected: ResetOptions): Promise<ResetTarget> {
  const partitions = await admin.groups.resetOffsets(name, 'earliest', { ...selected, dryRun: true })
  return { offsets: partitions.map(({ topic, partition }) => ({ topic, partition, offset })) }
}

async function print(results: readonly ResetResult[], options: GlobalOptions): Promise<void> {
  await printRows(
    results.map(({ topic, partition, previous, offset, isClamped, memberId, error }) => ({
      topic,
      partition,
      from: previous ?? null,
      to: error === undefined ? offset : null,
      ...(results.some((one) => one.isClamped) && { clamped: isClamped }),
      member: memberId || null,
      ...(results.some((one) => one.error !== undefined) && { error: error?.code ?? null }),
    })),
    options.output,
  )
}

/** The commands that restore the previous offsets. */
export function undoOf(name: string, results: readonly ResetResult[]): string[] {
  const changed = results.filter(({ error, previous, offset }) => error === undefined && previous !== offset)
  const moved = changed.filter(({ previous }) => previous !== undefined)
  const created = Map.groupBy(
    changed.filter(({ previous }) => previous === undefined),
    ({ topic }) => topic,
  )
  const group = quoted(name)
  const lines: string[] = []
  if (moved.length > 0) {
    const offsets = moved.map(({ topic, partition, previous }) => `${topic}:${partition}=${previous}`).join(',')
    lines.push(`reset ${group} --to ${offsets}`)
  }
  if (created.size > 0) {
    const topics = [...created]
      .map(([topic, partitions]) => `--topic ${topic}:${partitions.map(({ partition }) => partition).join(',')}`)
      .join(' ')
    lines.push(`delete ${group} ${topics}`)
  }
  return lines
}
