/**
 * Copies the journal that a crashed process left behind to the segment files, and removes it. This runs before any log is opened, so log
 * recovery does not know about the journal. Replay is idempotent: it writes the same bytes to the same positions.
 * `journal-selection.ts` decides which records apply.
 */
import {
  AT,
  BATCH_HEADER_BYTES,
  isChecksumValid,
  readBaseOffset,
  readBatchSize,
  readLeaderEpoch,
  readRoundedInt64,
} from '../../protocol/records/batch-header.ts'
import { totalBytes } from '../../protocol/bytes/buffers.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { readSmallFile } from '../../runtime/atomic-file.ts'
import type { FileHandle, Files, Runtime } from '../../runtime/runtime.ts'
import { mapConcurrently } from '../../runtime/concurrently.ts'
import { isDiskFull } from '../directory/directory-health.ts'
import type { DirectoryOwner } from '../directory/directory-owner.ts'
import { LOG_SUFFIX, segmentName } from '../file-names.ts'
import { decodeRecords, ENDED_FILE, JOURNAL_DIRECTORY, SPARE_FILE, saltOfName } from './journal-format.ts'
import { type DecodedFile, JournalSelection, type SegmentRecord } from './journal-selection.ts'
import { readPartitionFile } from '../directory/partition-directory.ts'
import { readCheckpoint } from '../segments/segment-files.ts'

const CONCURRENCY = 16

/** Consecutive bytes of one segment file. */
interface Run {
  readonly position: number
  readonly data: Buffer[]
  end: number
}

interface FoundFile {
  readonly path: string
  readonly salt: Buffer
}

/** Lists the journal files of a data directory, oldest first. */
export async function journalFiles(files: Files, dataDir: string): Promise<FoundFile[]> {
  const directory = `${dataDir}/${JOURNAL_DIRECTORY}`
  if ((await files.stat(directory)) === undefined) return []
  return (await files.list(directory)).sort().flatMap((name) => {
    const salt = saltOfName(name)
    return salt === undefined ? [] : [{ path: `${directory}/${name}`, salt }]
  })
}

export interface ReplayOptions {
  readonly dataDir: string
  /** The parent of the partition directories. */
  readonly topics: string
  /** The partition directories. Records for other directories belong to deleted logs. */
  readonly names: readonly string[]
  readonly owner: DirectoryOwner
  /** Called if the journal has lost records, before its files are removed. Any log may be affected. */
  readonly damaged: (cause: string) => Promise<void>
}

export async function replayJournal(runtime: Runtime, options: ReplayOptions): Promise<void> {
  const { files } = runtime
  const { dataDir, owner, damaged } = options
  const directory = `${dataDir}/${JOURNAL_DIRECTORY}`
  const ended = `${directory}/${ENDED_FILE}`
  const hasDirectory = (await files.stat(directory)) !== undefined
  if (hasDirectory) {
    await files.remove(`${directory}/${SPARE_FILE}`)
    // A killed process may have removed a file without syncing the directory. That file must not reappear after a power failure.
    await files.syncDirectory(directory)
  }
  const found = await journalFiles(files, dataDir)
  if (found.length > 0) await replayFiles(runtime, options, found)
  else if (owner.identity?.hasJournal === true && (await files.stat(ended)) === undefined)
    await damaged(`the files of ${directory} were missing`)
  await owner.setJournalInUse(false)
  if (hasDirectory) await files.remove(ended)
}

async function replayFiles({ files, log }: Runtime, options: ReplayOptions, found: readonly FoundFile[]): Promise<void> {
  const { dataDir, topics, names, damaged } = options
  const directory = `${dataDir}/${JOURNAL_DIRECTORY}`
  const decoded: DecodedFile[] = []
  let journalBytes = 0
  for (const { path, salt } of found) {
    const content = await readSmallFile(files, path)
    if (content === undefined) throw new TidemarkError('DATA_DIR_INVALID', `${path} is too large to be a journal file`)
    const file = { path, ...decodeRecords(content, salt) }
    const skippedBytes = file.gaps.reduce((sum, { sizeBytes }) => sum + sizeBytes, 0)
    if (skippedBytes > 0) log.warn('journal.records-skipped', { path, skippedBytes })
    decoded.push(file)
    journalBytes += content.length
  }
  const selection = new JournalSelection(decoded, names)
  const segments: { partition: string; file: string; records: SegmentRecord[] }[] = []
  await mapConcurrently(selection.names, CONCURRENCY, async (name) => {
    const partition = `${topics}/${name}`
    const selected = selection.select(name, await readLogId(files, partition))
    for (const [file, records] of Map.groupBy(selected, (record) => record.file)) segments.push({ partition, file, records })
  })
  let { damage } = selection
  const failures: unknown[] = []
  await mapConcurrently(segments, CONCURRENCY, async ({ partition, file, records }) => {
    try {
      if (!(await writeRecords(files, partition, file, records))) damage ??= `the journal had outdated records for ${partition}`
    } catch (error) {
      failures.push(error)
    }
  })
  if (failures.length > 0) {
    const [error] = failures
    if (!isDiskFull(error)) throw error
    const message = `${dataDir} has no space to replay its journal; free ${journalBytes} bytes and start the node again. Do not delete the journal`
    throw new TidemarkError('DISK_FULL', message, { cause: error, outcome: 'failed' })
  }
  if (damage !== undefined) await damaged(damage)
  for (const [at, { path }] of found.entries()) {
    await (at < found.length - 1 ? files.remove(path) : files.rename(path, `${directory}/${ENDED_FILE}`))
    // A barrier must outlive the entries that it cancels, so the removals must become durable in order.
    await files.syncDirectory(directory)
  }
  log.info('journal.replayed', { bytes: journalBytes, segmentCount: segments.length })
}

/** Returns undefined if `partition.json` is missing or damaged, which is reported when the log is opened. */
async function readLogId(files: Files, directory: string): Promise<string | undefined> {
  try {
    return (await readPartitionFile(files, directory))?.logId
  } catch (error) {
    if (TidemarkError.is(error) && error.code === 'CORRUPT_LOG') return undefined
    throw error
  }
}

function runsOf(records: readonly SegmentRecord[]): Run[] {
  const runs: Run[] = []
  for (const { position, data } of records) {
    if (runs.at(-1)?.end !== position) runs.push({ position, data: [], end: position })
    const run = runs.at(-1) as Run
    for (const buffer of data) {
      run.data.push(buffer)
      run.end += buffer.length
    }
  }
  return runs
}

/** Writes and syncs the records of one segment. Returns false, and writes nothing, if the segment shows that they are outdated. */
async function writeRecords(files: Files, directory: string, file: string, records: readonly SegmentRecord[]): Promise<boolean> {
  const path = `${directory}/${file}`
  const stat = await files.stat(path)
  // A segment file is durable before the journal refers to it, so a missing one was removed by retention or compaction.
  if (stat === undefined) return true
  // Checkpointed bytes are final. If a damaged journal has lost a barrier, its records for them are outdated.
  const markedBytes = await checkpointedBytes(files, directory, file)
  // A file that has lost some of them is repaired as far as the journal allows.
  const finalBytes = stat.sizeBytes >= markedBytes ? markedBytes : 0
  const hasLogId = records[0]?.logId !== undefined
  const handle = await files.open(path, 'readWrite')
  try {
    const runs = runsOf(records)
    if (!hasLogId && runs[0] !== undefined && (await isReplaced(handle, runs[0], stat.sizeBytes))) return false
    for (const run of runs) {
      const { data, position } = partFrom(run, finalBytes)
      if (data.length === 0) continue
      if (position < stat.sizeBytes) await truncateAtConflict(handle, data, position)
      await handle.write(data, position)
    }
    await handle.datasync()
    return true
  } finally {
    await handle.close()
  }
}

/**
 * Whether the segment has another intact batch, of the same or a later leader epoch, in the place of the run's first one. The run then
 * belongs to a deleted topic or was truncated, and its barrier is lost.
 */
async function isReplaced(handle: FileHandle, { data, position }: Run, fileBytes: number): Promise<boolean> {
  const batch = data[0] as Buffer
  const header = Buffer.allocUnsafe(BATCH_HEADER_BYTES)
  if ((await handle.read(header, 0, header.length, position)) < header.length) return false
  const size = readBatchSize(header)
  if (size < header.length || position + size > fileBytes || readLeaderEpoch(header) < readLeaderEpoch(batch)) return false
  const stored = Buffer.allocUnsafe(size)
  await handle.read(stored, 0, size, position)
  return isChecksumValid(stored) && stored.readUInt32BE(AT.crc) !== batch.readUInt32BE(AT.crc)
}

/**
 * Truncates the segment where it has another leader's batch in the place of one of `batches`. That batch and the later ones are left from a
 * truncation that did not reach the disk.
 */
async function truncateAtConflict(handle: FileHandle, batches: readonly Buffer[], position: number): Promise<void> {
  const stored = Buffer.allocUnsafe(totalBytes(batches))
  const storedBytes = await handle.read(stored, 0, stored.length, position)
  let at = 0
  for (const batch of batches) {
    if (at + AT.attributes > storedBytes) return
    // A single corrupt field is not a conflict. The replay repairs it.
    const isConflict =
      readRoundedInt64(stored, at + AT.baseOffset) === readBaseOffset(batch) &&
      readLeaderEpoch(stored, at) !== readLeaderEpoch(batch) &&
      stored.readUInt32BE(at + AT.crc) !== batch.readUInt32BE(AT.crc)
    if (isConflict) return handle.truncate(position + at).then(() => handle.datasync())
    at += batch.length
  }
}

/** The size of a segment according to its log's checkpoint, or 0. An unreadable checkpoint is left for recovery to report. */
async function checkpointedBytes(files: Files, directory: string, file: string): Promise<number> {
  const checkpoint = await readCheckpoint({ files }, directory).catch(() => undefined)
  return checkpoint?.segments.find((mark) => segmentName(mark, LOG_SUFFIX) === file)?.sizeBytes ?? 0
}

/** The batches of a run that start at or after `from`. */
function partFrom({ data, position }: Run, from: number): Pick<Run, 'data' | 'position'> {
  let [count, at] = [0, position]
  for (; count < data.length && at < from; count++) at += (data[count] as Buffer).length
  return { data: data.slice(count), position: at }
}
