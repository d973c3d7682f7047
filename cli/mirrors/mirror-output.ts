/** Prints the plan and the progress of a mirror. */
import type { MirrorDescription, MirrorPartition, MirrorPlan } from '../../client/index.ts'
import { formatDuration } from '../../protocol/text/units.ts'
import { durationText, sizeText } from '../archive/archive-text.ts'
import { formatRate } from '../cluster/throttle-option.ts'
import { plural } from '../terminal/arguments.ts'
import { note, type OutputFormat, printOne, printRows, type Row, write } from '../terminal/output.ts'

export async function printPlan(name: string, plan: MirrorPlan, format: OutputFormat): Promise<void> {
  const { topics, groups, usersToCreate, warnings, problems } = plan
  if (format !== 'table') await printOne({ name, ...plan }, format)
  else if (topics.length > 0) {
    const sizeOf = (bytes = Number.NaN): string => (Number.isNaN(bytes) ? 'unknown' : sizeText(bytes))
    const rows = topics.map(({ name: topic, partitions, records, sizeBytes }) => ({ topic, partitions, records, size: sizeOf(sizeBytes) }))
    await printRows(rows, format)
    await write('\n')
    const summary = {
      total: `${plural(topics.length, 'topic')}, at most ${plural(
        topics.reduce((sum, { records }) => sum + records, 0),
        'record',
      )}`,
      sizePerReplica: sizeOf(topics.reduce((sum, { sizeBytes = Number.NaN }) => sum + sizeBytes, 0)),
      groups: groups.join(', ') || 'none',
      usersToCreate: usersToCreate.join(', ') || 'none',
    }
    await printOne(summary, format)
  }
  for (const warning of warnings) note(`warning: ${warning}`)
  for (const problem of problems) note(`error: ${problem}`)
}

export async function printMirrors(mirrors: readonly MirrorDescription[], format: OutputFormat): Promise<void> {
  await printRows(mirrors.map(format === 'table' ? summaryRow : (mirror) => ({ ...mirror })), format)
  if (format === 'table') for (const mirror of mirrors) warnAbout(mirror)
}

export async function printMirror(mirror: MirrorDescription, format: OutputFormat): Promise<void> {
  if (format !== 'table') return printOne({ ...mirror }, format)
  const { from, topics, excludeTopics, groups, acls, quotas, schemaRegistry, retentionMs, owner, partitions } = mirror
  const settings = {
    tls: from.tls,
    sasl: from.user && `${from.user} (${from.mechanism})`,
    topics,
    excludeTopics: excludeTopics || undefined,
    groups: groups || undefined,
    acls,
    quotas,
    schemaRegistry,
    throttle: formatRate(mirror.throttleBytesPerSecond) || 'off',
    retention: retentionMs && formatDuration(retentionMs),
    owner,
  }
  await printOne({ ...summaryRow(mirror), ...settings }, format)
  await write('\n')
  await printRows(
    partitions.map((one) => partitionRow(mirror, one)),
    format,
  )
  warnAbout(mirror)
}

export function partitionRow(mirror: MirrorDescription, progress: MirrorPartition): Row {
  const { topic, partition, state, endOffset, lag, lagMs, error } = progress
  if (state === 'promoted') return { topic, partition, state, endOffset }
  // With an error, such as a pause, the lag is the last known one. A lag of 0 then says nothing about the source.
  const known = lag === 0 && error !== undefined ? undefined : lag
  const row = { topic, partition, state, endOffset, lag: known ?? 'unknown', lagTime: durationText(lagMs) }
  if (mirror.state === 'paused' && state === 'copying') return { ...row, state: 'paused' }
  return error === undefined ? row : { ...row, state: state === 'copying' ? 'retrying' : state, error }
}

export function warnAbout({ name, warnings, partitions }: MirrorDescription): void {
  const blocked = partitions.filter(({ state }) => state === 'blocked').length
  for (const warning of warnings) note(`warning: mirror ${name}: ${warning}`)
  if (blocked > 0) note(`warning: mirror ${name} has ${plural(blocked, 'blocked partition')}`)
}

function summaryRow({ name, from, state: reported, lag, lagMs, remainingMs, partitions }: MirrorDescription): Row {
  const state = reported === 'running' && partitions.some(({ error }) => error !== undefined) ? 'retrying' : reported
  if (state === 'promoted') return { name, from: from.brokers.join(','), state }
  // Unlike a promoted mirror, this one would still copy a new topic of the source.
  if (state === 'running' && partitions.length > 0 && partitions.every((one) => one.state === 'promoted'))
    return { name, from: from.brokers.join(','), state: 'all topics promoted' }
  const timeToCatchUp = remainingMs === undefined ? 'unknown' : durationText(remainingMs)
  return { name, from: from.brokers.join(','), state, lag: lag ?? 'unknown', lagTime: durationText(lagMs), timeToCatchUp }
}
