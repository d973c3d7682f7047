/** The entries of journals, their limits, and the shard of a journal. */
import { TidemarkError } from '../errors.ts'
import type { JournalEntry } from '../gen/tidemark/v1/journals.ts'
import { partitionForKey } from '../records/partitioner.ts'

const MIB = 1024 * 1024

export const CHUNK_BYTES_MAX: number = 64 * 1024

/** The output of a run, or of one attempt of a job. */
export const OUTPUT_BYTES_MAX: number = 16 * MIB

/** The maximum number of journals in one request. */
export const JOURNALS_PER_REQUEST_MAX = 1000

export type Entry = NonNullable<JournalEntry['entry']>
export type EntryValue<Kind extends Entry['$case']> = Extract<Entry, { $case: Kind }>['value']

export function entryOf<Kind extends Entry['$case']>(kind: Kind, value: EntryValue<Kind>): JournalEntry {
  return { entry: { $case: kind, value } as Entry }
}

export function chunkEntry(json: string, step = ''): JournalEntry {
  return entryOf('chunk', { json, step, isRetry: false, omittedBytes: 0 })
}

export function retryMarker(step = ''): JournalEntry {
  return entryOf('chunk', { json: '', step, isRetry: true, omittedBytes: 0 })
}

/** The size with which an entry counts towards the limits: its variable parts, and a constant for the rest. */
export function sizeOfEntry({ entry }: JournalEntry): number {
  if (typeof entry?.value !== 'object') return 0
  const { input, value, result, json, error, name } = entry.value as Partial<SizedParts>
  return (
    32 + (input ?? value ?? result ?? json ?? '').length + (name?.length ?? 0) + (error ? error.message.length + error.stack.length : 0)
  )
}

interface SizedParts {
  readonly input: Buffer
  readonly value: Buffer
  readonly result: Buffer
  readonly json: string
  readonly name: string
  readonly error: { readonly message: string; readonly stack: string }
}

/** Returns the size of a chunk. Throws if it exceeds a limit after the `writtenBytes` of output that `owner` has already. */
export function checkChunk(json: string, writtenBytes: number, owner: string): number {
  const bytes = Buffer.byteLength(json)
  if (bytes > CHUNK_BYTES_MAX)
    throw new TidemarkError('RESULT_TOO_LARGE', `${owner}: a chunk has ${bytes} bytes, and the limit is 64 KiB per chunk`, {
      outcome: 'failed',
    })
  if (writtenBytes + bytes > OUTPUT_BYTES_MAX)
    throw new TidemarkError('LIMIT_EXCEEDED', `${owner}: the limit of 16 MiB of output is reached`, { outcome: 'failed' })
  return bytes
}

/** Throws unless a chunk is one line, which a server-sent event can embed. */
export function checkChunkText(json: string, owner: string): void {
  if (json === '' || /[\r\n]/.test(json))
    throw new TidemarkError('INVALID_REQUEST', `${owner}: a chunk must be JSON without line breaks`, { outcome: 'failed' })
}

/** The shards of recent journals. Hashing an id takes a tenth of the time of writing a chunk. */
const RECENT = new Map<string, { readonly topic: string; readonly shardCount: number; readonly shard: number }>()
const RECENT_MAX = 10_000

/** `id` is the id of a run, or the result of `outputIdOf`. */
export function shardOfJournal(topic: string, id: string, shardCount: number): number {
  const recent = RECENT.get(id)
  if (recent?.topic === topic && recent.shardCount === shardCount) return recent.shard
  const shard = partitionForKey('murmur3', Buffer.from(`${topic}/${id}`), shardCount)
  if (RECENT.size >= RECENT_MAX) RECENT.clear()
  if (id.length <= 256) RECENT.set(id, { topic, shardCount, shard })
  return shard
}

/** Identifies a job's output within its topic. `job` is `PARTITION-OFFSET`. */
export function outputIdOf(job: string, group: string): string {
  return `${job}/${group}`
}
