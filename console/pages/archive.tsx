/** The archive in the overview and on the page of a topic. */
import { type ArchiveStatus, errorOf, lagMsOf, type PartitionArchive, pendingBytesOf, totalOf } from '../api/archive.ts'
import { call } from '../api/call.ts'
import { loadSession, type Resource } from '../api/session.ts'
import { type Loaded, useLoaded } from '../api/use-loaded.ts'
import { bytes, count, numberOf, span, timeInSeconds } from '../parts/format.ts'
import { Figure, Loading, Problem, State, type Tone } from '../parts/notices.tsx'
import { type Column, Table } from '../parts/table.tsx'

/** Loads the status of one topic or of all. The value is null if the cluster has no archive. */
export function useArchive(topic?: string): Loaded<ArchiveStatus | null> {
  // The page loads the session for the same resource, so the request is shared.
  const resource: Resource = topic === undefined ? { topic: '*', group: '*' } : { topic }
  const load = async (signal: AbortSignal): Promise<ArchiveStatus | null> =>
    (await loadSession(resource)).hasArchive
      ? call('Archive', 'describeArchive', { topics: topic === undefined ? [] : [topic] }, { signal })
      : null
  return useLoaded(load, [topic], 10_000)
}

export function ArchiveSummary({ status }: { readonly status: ArchiveStatus | null | undefined }) {
  if (!status?.enabled) return null
  const { topics, metadata, point } = status
  const written = numberOf(metadata?.archivedMs)
  return (
    <>
      <h2>Archive</h2>
      <Totals partitions={topics.flatMap(({ partitions }) => partitions)} />
      <p class="hint">
        <Destination status={status} /> {written > 0 && `The metadata was last backed up at ${timeInSeconds(written)}.`}
      </p>
      {point && <p class="hint">{pointText(point)}</p>}
    </>
  )
}

function pointText({ timeMs, ageMs, pending }: NonNullable<ArchiveStatus['point']>): string {
  if (numberOf(timeMs) === 0) return 'There is no restore point yet.'
  const state = pending ? `is missing up to ${span(numberOf(ageMs))} of changes` : 'is up to date'
  return `The newest restore point is from ${timeInSeconds(numberOf(timeMs))}, and ${state}.`
}

/** Shown above the tabs of a topic while its archive is failing or behind. */
export function ArchiveNotice({ status }: { readonly status: ArchiveStatus | null | undefined }) {
  const behind = status?.topics[0]?.partitions.filter((partition) => partition.behind) ?? []
  if (behind.length === 0) return null
  const error = errorOf(behind)
  return (
    <p class="notice warn" role="status">
      <b>The archive is {error ? 'failing' : 'behind'}.</b>{' '}
      {lagMsOf(behind) > 0 && `Records (${bytes(pendingBytesOf(behind))}) have been waiting for ${span(lagMsOf(behind))}. `}
      {error && `Cause: ${error.message}`} {error && <code>{error.code}</code>}
    </p>
  )
}

export function TopicArchive({ loaded: { value, error } }: { readonly loaded: Loaded<ArchiveStatus | null> }) {
  if (value === undefined) return error === undefined ? <Loading /> : <Problem error={error} />
  const topic = value?.topics[0]
  if (value === null || topic === undefined) return <p class="empty">The nodes have no archive.url.</p>
  const isArchived = value.enabled && topic.enabled
  const state: Column<PartitionArchive> = {
    title: 'State',
    value: (partition) => stateOf(partition, isArchived)[1],
    cell: (partition) => <State tone={stateOf(partition, isArchived)[0]}>{stateOf(partition, isArchived)[1]}</State>,
  }
  return (
    <>
      <Problem error={error} />
      <Totals partitions={topic.partitions} />
      <p class="hint">{isArchived ? <Destination status={value} /> : 'New records of this topic are not archived.'}</p>
      <Table
        label="Archived partitions"
        columns={COLUMNS.toSpliced(1, 0, state)}
        rows={topic.partitions}
        keyOf={({ partition }) => String(partition)}
        empty="No partitions."
      />
    </>
  )
}

function Destination({ status: { url, everyMs } }: { readonly status: ArchiveStatus }) {
  return (
    <>
      New records are uploaded{' '}
      {url !== '' && (
        <>
          to <code>{url}</code>{' '}
        </>
      )}
      within {span(everyMs)}.
    </>
  )
}

function Totals({ partitions }: { readonly partitions: readonly PartitionArchive[] }) {
  const borrowedBytes = totalOf(partitions, (partition) => partition.borrowedBytes)
  return (
    <dl class="figures">
      <Figure label="Archived">{bytes(totalOf(partitions, ({ sizeBytes }) => sizeBytes))}</Figure>
      <Figure label="Waiting">{bytes(pendingBytesOf(partitions))}</Figure>
      <Figure label="Archive lag">{span(lagMsOf(partitions))}</Figure>
      {borrowedBytes > 0 && <Figure label="Borrowed from the source">{bytes(borrowedBytes)}</Figure>}
    </dl>
  )
}

const COLUMNS: readonly Column<PartitionArchive>[] = [
  { title: 'Partition', value: ({ partition }) => numberOf(partition) },
  {
    title: 'Archived offsets',
    isNumber: true,
    value: ({ endOffset }) => numberOf(endOffset),
    cell: ({ startOffset, endOffset }) => rangeText(startOffset, endOffset),
  },
  {
    title: 'Only in the archive',
    isNumber: true,
    value: ({ localStartOffset }) => numberOf(localStartOffset),
    cell: ({ startOffset, localStartOffset }) => rangeText(startOffset, localStartOffset),
  },
  { title: 'Size', isNumber: true, value: ({ sizeBytes }) => numberOf(sizeBytes), cell: ({ sizeBytes }) => bytes(sizeBytes) },
  {
    title: 'Waiting',
    isNumber: true,
    value: (one) => pendingBytesOf([one]),
    cell: (one) => (one.progress ? bytes(pendingBytesOf([one])) : '–'),
  },
  { title: 'Lag', isNumber: true, value: (one) => lagMsOf([one]), cell: (one) => (one.progress ? span(lagMsOf([one])) : '–') },
]

function rangeText(start: number | string, end: number | string): string {
  return numberOf(end) > numberOf(start) ? `${count(start)} – ${count(numberOf(end) - 1)}` : '–'
}

function stateOf({ progress, behind, borrowedBytes, endOffset }: PartitionArchive, isArchived: boolean): readonly [Tone, string] {
  if (progress?.error) return ['bad', 'failing']
  if (progress?.loading) return ['warn', 'loading']
  if (numberOf(borrowedBytes) > 0) return ['idle', 'copying from the source']
  if (!isArchived) return ['idle', 'not archived']
  if (!progress) return ['warn', 'unknown']
  if (behind) return ['warn', 'behind']
  if (numberOf(endOffset) >= numberOf(progress.highWatermark)) return ['good', 'up to date']
  return ['good', numberOf(endOffset) < numberOf(progress.stableOffset) ? 'waiting for the next upload' : 'waiting for an open transaction']
}
