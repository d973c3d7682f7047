/** `tidemark archive status`. */
import type { ArchiveStatus, PartitionArchiveStatus, RestorePointStatus, TopicArchiveStatus } from '../../client/index.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { type GlobalOptions, withClient } from '../connection/connect.ts'
import { plural } from '../terminal/arguments.ts'
import { EXIT } from '../terminal/exit-codes.ts'
import { note, printOne, printRows, type Row, write } from '../terminal/output.ts'
import { durationText, rangesText, sizeText, sumOf } from './archive-text.ts'
import { isBlocked, untilArchived } from './archive-wait.ts'

export interface StatusFlags {
  readonly partitions?: boolean
  readonly wait?: boolean
}

const OFF = 'the archive is off; to turn it on, start every node with --set archive.url=s3://<bucket>/<prefix>, or file:///<directory>'

export function status(names: readonly string[], flags: StatusFlags, options: GlobalOptions): Promise<void> {
  return withClient(options, async ({ admin }) => {
    const read = (): Promise<ArchiveStatus> => admin.archive.status(names.length === 0 ? {} : { topics: names })
    const first = await read()
    if (flags.wait && !first.enabled) throw new TidemarkError('ARCHIVE_MISCONFIGURED', OFF)
    const current = flags.wait ? await untilArchived(first, read, names.length === 0) : first
    if (options.output !== 'table') await printOne(jsonOf(current), options.output)
    // A cluster whose archive was turned off may still have records that are only in the archive.
    else if (current.enabled || current.topics.some(({ partitions }) => partitions.some(({ sizeBytes }) => sizeBytes > 0)))
      await printTables(current, flags.partitions === true)
    for (const { nodeId, error } of current.nodeErrors) note(`warning: node ${nodeId}: ${error.message} [${error.code}]`)
    if (flags.wait && current.nodeErrors.some(({ error }) => !error.retriable)) process.exitCode = EXIT.failed
    if (!current.enabled) note(OFF)
  })
}

async function printTables(
  { url, clusterId, everyMs, enabled, metadata, point, topics }: ArchiveStatus,
  perPartition: boolean,
): Promise<void> {
  const written = metadata?.archivedAt === undefined ? 'not written yet' : `written ${metadata.archivedAt.toISOString()}`
  const backup = metadata === undefined ? 'unknown' : `${written}, ${metadata.pending ? 'changes are waiting' : 'up to date'}`
  await printOne(
    {
      ...(url && { url }),
      cluster: clusterId,
      ...(enabled && { uploadsEvery: durationText(everyMs), metadata: backup }),
      ...(point && { restorePoint: pointText(point) }),
    },
    'table',
  )
  if (point?.error !== undefined)
    note(`warning: the last attempt to take a restore point failed: ${point.error.message} [${point.error.code}]`)
  if (topics.length === 0) return
  await write('\n')
  const all = topics.flatMap(({ partitions }) => partitions)
  const borrowedBytes = sumOf(all, (one) => one.borrowedBytes)
  const rowOf = (topic: TopicArchiveStatus, partitions: readonly PartitionArchiveStatus[]): Row => ({
    topic: topic.name,
    ...(perPartition ? { partition: partitions[0]?.partition } : { partitions: partitions.length }),
    archivedOffsets: rangesText(partitions),
    onlyInArchive: rangesText(partitions.map((one) => ({ ...one, endOffset: one.localStartOffset }))),
    size: sizeText(sumOf(partitions, ({ sizeBytes }) => sizeBytes)),
    ...(borrowedBytes > 0 && { borrowed: sizeText(sumOf(partitions, (one) => one.borrowedBytes)) }),
    waiting: waitingText(partitions),
    state: enabled ? stateText(topic, partitions, everyMs) : 'off',
  })
  const rows = topics.flatMap((topic) =>
    perPartition ? topic.partitions.map((one) => rowOf(topic, [one])) : [rowOf(topic, topic.partitions)],
  )
  await printRows(rows, 'table')
  // The messages are too long for a table, and an outage gives all partitions the same error.
  const failed = topics.flatMap(({ name, partitions }) =>
    partitions.flatMap(({ partition, progress }) => (progress?.error ? [{ name: `${name}-${partition}`, error: progress.error }] : [])),
  )
  for (const [code, [first, ...others]] of Map.groupBy(failed, ({ error }) => error.code)) {
    const more = others.length === 0 ? '' : ` and ${plural(others.length, 'other partition')}`
    note(`warning: ${first?.name}${more}: ${first?.error.message} [${code}]`)
  }
  if (borrowedBytes > 0)
    note(`${sizeText(borrowedBytes)} is still borrowed from the source of a restore; keep the source until it is copied`)
}

function pointText({ takenAt, ageMs, pending, behind }: RestorePointStatus): string {
  if (takenAt === undefined) return 'none yet'
  return `${takenAt.toISOString()}, ${pending ? `${behind ? 'behind: ' : ''}missing up to ${durationText(ageMs)} of changes` : 'up to date'}`
}

function waitingText(partitions: readonly PartitionArchiveStatus[]): string | undefined {
  const bytes = sumOf(partitions, ({ progress }) => progress?.pendingBytes ?? 0)
  const lagMs = lagOf(partitions)
  return bytes + lagMs === 0 ? undefined : `${sizeText(bytes)} for ${durationText(lagMs)}`
}

function lagOf(partitions: readonly PartitionArchiveStatus[]): number {
  return partitions.reduce((max, { progress }) => Math.max(max, progress?.lagMs ?? 0), 0)
}

/** The most important state among the partitions. */
function stateText({ enabled }: TopicArchiveStatus, partitions: readonly PartitionArchiveStatus[], everyMs: number): string {
  const share = (test: (partition: PartitionArchiveStatus) => boolean): string | undefined => {
    const count = partitions.filter(test).length
    if (count === 0) return undefined
    return partitions.length === 1 ? '' : ` (${count} of ${partitions.length})`
  }
  const error = partitions.find(({ progress }) => progress?.error !== undefined)?.progress?.error
  const loading = share(({ progress }) => progress?.loading === true)
  if (loading !== undefined) return `loading${loading}${error === undefined ? '' : `: ${error.code}`}`
  if (error !== undefined) return `failing${share(({ progress }) => progress?.error !== undefined)}: ${error.code}`
  if (partitions.some(({ borrowedBytes }) => borrowedBytes > 0)) return 'copying from the source'
  if (!enabled) return 'not archived'
  const silent = share(({ progress }) => progress === undefined)
  if (silent !== undefined) return `no report from the leader${silent}`
  const blocked = share(isBlocked)
  if (blocked !== undefined) return `waiting for an open transaction${blocked}`
  if (partitions.some(({ behind }) => behind)) return 'behind'
  if (partitions.every(({ progress, endOffset }) => endOffset >= (progress?.stableOffset ?? 0n))) return 'up to date'
  const dueMs = everyMs - lagOf(partitions)
  return dueMs >= 1000 ? `next upload within ${durationText(dueMs)}` : 'uploading'
}

function jsonOf(status: ArchiveStatus): Row {
  const errorOf = ({ code, message }: TidemarkError): Row => ({ code, message })
  const partitionOf = ({ progress, ...partition }: PartitionArchiveStatus): Row => ({
    ...partition,
    progress: progress && { ...progress, error: progress.error && errorOf(progress.error) },
  })
  return {
    ...status,
    topics: status.topics.map((topic) => ({ ...topic, partitions: topic.partitions.map(partitionOf) })),
    point: status.point && { ...status.point, error: status.point.error && errorOf(status.point.error) },
    nodeErrors: status.nodeErrors.map(({ nodeId, error }) => ({ nodeId, error: errorOf(error) })),
  }
}
