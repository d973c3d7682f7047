/**
 * The format of a changelog, and the restore of a state file from it.
 *
 * A record has the id of an entry as its key. Its value is the due time as a 64-bit float, or NaN, followed by the entry's bytes. Each commit
 * ends with a *checkpoint* in JSON, under the key `#`.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { PartitionFetch } from '../consumer/partition-fetch.ts'
import { EARLIEST, LATEST, listOffsets, listPartitionOffsets } from '../consumer/positions.ts'
import { Reader } from '../consumer/reader.ts'
import { readingSettings } from '../consumer/settings.ts'
import { refOf } from '../topic.ts'
import type { StateFile } from './state-file.ts'

export const CHECKPOINT_ID = '#'

/** Only the file has this entry. It is the offset from which the changelog brings the file up to date, and the changelog's topic id. */
const RESUME_ID = '#resume'

/** The number of former owners whose files can be recognized. */
export const TERMS_MAX = 16

export interface Checkpoint {
  readonly version: 1
  /** The number of commits. */
  readonly count: number
  /** The random id of each of the last owners of the partition, with the `count` of its first commit. */
  readonly terms: readonly (readonly [id: string, firstCount: number])[]
  /** The next offset of each input. */
  readonly offsets: Readonly<Record<string, number>>
  /** The latest event time, or -1. */
  readonly timeMs: number
  /** The latest event time of any origin, while `timeMs` may be behind it. Absent until an input has had a record with an origin. */
  readonly originsMs?: number | undefined
  readonly late: number
}

export function commitIdOf({ terms, count }: Checkpoint): string {
  return `${terms.at(-1)?.[0]}.${count}`
}

export function changelogValue(dueMs: number | null, bytes: Buffer): Buffer {
  const value = Buffer.allocUnsafe(8 + bytes.length)
  value.writeDoubleBE(dueMs ?? Number.NaN)
  bytes.copy(value, 8)
  return value
}

export interface ChangelogPartition {
  readonly client: ClusterClient
  readonly topic: string
  readonly topicId: Buffer
  readonly partition: number
  readonly signal: AbortSignal
  /** Called with the number of offsets that are left. */
  readonly progress: (left: number) => void
}

export function saveResumeOffset(file: StateFile, topicId: Buffer, offset: number): void {
  file.put(RESUME_ID, null, Buffer.from(`${offset} ${topicId.toString('hex')}`))
}

/** Brings the file up to date, and returns the last checkpoint and an offset that is not beyond it. */
export async function restore(log: ChangelogPartition, file: StateFile): Promise<{ checkpoint: Checkpoint | undefined; offset: number }> {
  const { client, topic, topicId, partition, signal } = log
  const [[start = 0], [latest]] = await Promise.all([
    listOffsets(client, [{ topic, partition }], EARLIEST, signal),
    listPartitionOffsets(client, [{ topic, partition }], LATEST, signal),
  ])
  if (latest?.tombstones === undefined)
    throw new TidemarkError('TOPIC_NOT_COMPACTED', `topic ${topic} holds the state of a processor, so it needs cleanup.policy=compact`)
  // The last commit may still lack its marker, so the stable offset is not enough.
  const end = latest.highWatermark ?? latest.offset
  const [resume, resumedId] = String(file.get(RESUME_ID)?.bytes).split(' ')
  const own = checkpointIn(file)
  const from = Number(resume)
  const mayResume = own !== undefined && resumedId === topicId.toString('hex') && from >= Math.max(start, latest.tombstones.expiredBelow)
  let offset = mayResume ? await replay(log, file, from, end) : undefined
  if (offset === undefined || !descendsFrom(checkpointIn(file) as Checkpoint, own as Checkpoint)) {
    file.clear()
    offset = await replay(log, file, start, end)
  }
  saveResumeOffset(file, topicId, offset ?? start)
  file.commit()
  return { checkpoint: checkpointIn(file), offset: offset ?? start }
}

/** False if the changelog has lost the commit, as after a restore of the cluster to an earlier point. */
function descendsFrom({ terms, count }: Checkpoint, earlier: Checkpoint): boolean {
  const at = terms.findIndex(([id]) => id === earlier.terms.at(-1)?.[0])
  return at >= 0 && earlier.count < (terms[at + 1]?.[1] ?? count + 1)
}

function checkpointIn(file: StateFile): Checkpoint | undefined {
  const bytes = file.get(CHECKPOINT_ID)?.bytes
  const checkpoint = bytes && (JSON.parse(String(bytes)) as Checkpoint)
  if (checkpoint === undefined || checkpoint.version === 1) return checkpoint
  throw new TidemarkError('UPGRADE_REQUIRED', 'the state of this processor was written by a later version of tidemark')
}

/** Applies a range of offsets. Returns the offset of its last checkpoint, if it has one. */
async function replay(log: ChangelogPartition, file: StateFile, from: number, end: number): Promise<number | undefined> {
  const { client, topic, topicId, partition, signal, progress } = log
  if (from >= end) return undefined
  const reader = new Reader<Buffer, Buffer>(client, { refOf, settings: readingSettings({}, '15m'), signal })
  const fetch = Object.assign(new PartitionFetch(topic, partition, from, client.runtime.clock.monotonic()), { topicId, endOffset: end })
  let checkpointOffset: number | undefined
  reader.add(fetch)
  try {
    for (progress(end - from); !fetch.isAtEnd; progress(end - fetch.position)) {
      signal.throwIfAborted()
      for (const { key, value, offset } of (await reader.next(() => fetch.isAtEnd, { joins: true }))?.batch.messages ?? []) {
        const id = String(key)
        const dueMs = value?.readDoubleBE() ?? Number.NaN
        file.put(id, Number.isNaN(dueMs) ? null : dueMs, value && value.subarray(8))
        if (id === CHECKPOINT_ID) checkpointOffset = Number(offset)
      }
    }
    return checkpointOffset
  } catch (caught) {
    const error = TidemarkError.is(caught) ? caught : undefined
    if (error?.code !== 'OFFSET_OUT_OF_RANGE' && error?.code !== 'LOG_TRUNCATED') throw caught
    throw new TidemarkError('UNAVAILABLE', `${topic}-${partition} was compacted while it was restored`, { cause: error })
  } finally {
    reader.close()
  }
}
