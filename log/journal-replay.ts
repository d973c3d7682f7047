/**
 * Copies the journal that a crashed process left behind to the segment files, and removes it. This runs before any log is opened, so log
 * recovery does not know about the journal. Replay is idempotent: it writes the same bytes to the same positions.
 *
 * If damage has removed a barrier, the records that it cancelled are replayed. The log may then return to its state before the truncation,
 * which replication detects as a divergence. It must not get newer batches after the cancelled ones, because replicas compare only the
 * leader epochs at their ends.
 */
import { AT, readBaseOffset, readLeaderEpoch } from '../protocol/batch-header.ts'
import { totalBytes } from '../protocol/buffers.ts'
import { TidemarkError } from '../protocol/errors.ts'
import { readSmallFile } from '../runtime/atomic-file.ts'
import type { FileHandle, Files, Runtime } from '../runtime/runtime.ts'
import { forEachConcurrently } from '../runtime/concurrently.ts'
import { isDiskFull } from './directory-health.ts'
import type { DirectoryOwner } from './directory-owner.ts'
import { LOG_SUFFIX, segmentName, segmentOfName } from './file-names.ts'
import { decodeRecords, ENDED_FILE, JOURNAL_DIRECTORY, type JournalRecord, SPARE_FILE, saltOfName } from './journal-format.ts'
import { readCheckpoint } from './segment-files.ts'

const CONCURRENCY = 16

/** Consecutive bytes of one segment file. */
interface Run {
  readonly position: number
  readonly data: Buffer[]
  end: number
}

/** The data to write, by partition directory and segment file. */
type Runs = Map<string, Map<string, Run[]>>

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
  const runs: Runs = new Map(names.map((name) => [name, new Map()]))
  const epochsBeforeGap = new Map<string, number>()
  let journalBytes = 0
  let lastEndBytes = 0
  for (const { path, salt } of found) {
    const content = await readSmallFile(files, path)
    if (content === undefined) throw new TidemarkError('DATA_DIR_INVALID', `${path} is too large to be a journal file`)
    const { records, gaps, skippedBytes, isCorrupt, endBytes, syncedBytes, previousBytes } = decodeRecords(content, salt)
    if (lastEndBytes > 0 && previousBytes !== undefined && previousBytes !== lastEndBytes) {
      noteGap(runs, epochsBeforeGap)
      if (syncedBytes > 0) await damaged(`the journal records before ${path} were missing`)
    }
    if (endBytes > 0) lastEndBytes = endBytes
    if (skippedBytes > 0) log.warn('journal.records-skipped', { path, skippedBytes })
    if (isCorrupt) await damaged(`${skippedBytes} bytes of ${path} were corrupt`)
    for (const [at, record] of records.entries()) {
      if (gaps.has(at)) noteGap(runs, epochsBeforeGap)
      if (continuesLog(record, epochsBeforeGap)) addRecord(runs, record)
    }
    if (gaps.has(records.length)) noteGap(runs, epochsBeforeGap)
    journalBytes += content.length
  }
  const segments = [...runs].flatMap(([name, byFile]) =>
    [...byFile].map(([file, data]) => ({ partition: `${topics}/${name}`, file, data })),
  )
  const failures: unknown[] = []
  await forEachConcurrently(segments, CONCURRENCY, ({ partition, file, data }) =>
    writeRuns(files, partition, file, data).catch((error: unknown) => failures.push(error)),
  )
  if (failures.length > 0) {
    const [error] = failures
    if (!isDiskFull(error)) throw error
    const message = `${dataDir} has no space to replay its journal; free ${journalBytes} bytes and start the node again. Do not delete the journal`
    throw new TidemarkError('DISK_FULL', message, { cause: error, outcome: 'failed' })
  }
  for (const [at, { path }] of found.entries()) {
    await (at < found.length - 1 ? files.remove(path) : files.rename(path, `${directory}/${ENDED_FILE}`))
    // A barrier must outlive the entries that it cancels, so the removals must become durable in order.
    await files.syncDirectory(directory)
  }
  log.info('journal.replayed', { bytes: journalBytes, segmentCount: segments.length })
}

/** Notes the leader epoch of each log's last batch before skipped bytes, which may have held a barrier. */
function noteGap(runs: Runs, epochsBeforeGap: Map<string, number>): void {
  for (const [name, byFile] of runs) {
    const last = [...byFile.values()].at(-1)?.at(-1)?.data.at(-1)
    if (last !== undefined) epochsBeforeGap.set(name, readLeaderEpoch(last))
  }
}

/** After skipped bytes, a log continues only with a barrier, or in the same leader epoch, which shows that it was not truncated. */
function continuesLog({ target, data: [first] }: JournalRecord, epochsBeforeGap: Map<string, number>): boolean {
  const [name = ''] = target.split('/')
  const epoch = epochsBeforeGap.get(name)
  if (epoch !== undefined && first !== undefined && readLeaderEpoch(first) !== epoch) return false
  epochsBeforeGap.delete(name)
  return true
}

function addRecord(runs: Runs, { target, position, data }: JournalRecord): void {
  const [name = '', file] = target.split('/')
  const byFile = runs.get(name)
  // A target without a file is a barrier.
  if (file === undefined) byFile?.clear()
  if (file === undefined || byFile === undefined || segmentOfName(file, LOG_SUFFIX) === undefined) return
  const ofFile = byFile.get(file) ?? []
  byFile.set(file, ofFile)
  if (ofFile.at(-1)?.end !== position) ofFile.push({ position, data: [], end: position })
  const run = ofFile.at(-1) as Run
  for (const buffer of data) {
    run.data.push(buffer)
    run.end += buffer.length
  }
}

async function writeRuns(files: Files, directory: string, file: string, runs: readonly Run[]): Promise<void> {
  const path = `${directory}/${file}`
  const stat = await files.stat(path)
  // A segment file is durable before the journal refers to it, so a missing one was removed by retention or compaction.
  if (stat === undefined) return
  // Checkpointed bytes are final. If a damaged journal has lost a barrier, its records for them are outdated.
  const markedBytes = await checkpointedBytes(files, directory, file)
  // A file that has lost some of them is repaired as far as the journal allows.
  const finalBytes = stat.sizeBytes >= markedBytes ? markedBytes : 0
  const handle = await files.open(path, 'readWrite')
  try {
    for (const run of runs) {
      const { data, position } = partFrom(run, finalBytes)
      if (data.length === 0) continue
      if (position < stat.sizeBytes) await truncateAtConflict(handle, data, position)
      await handle.write(data, position)
    }
    await handle.datasync()
  } finally {
    await handle.close()
  }
}

/** Truncates the segment where it has another leader's batch in the place of one of `batches`. Its later batches continue that one. */
async function truncateAtConflict(handle: FileHandle, batches: readonly Buffer[], position: number): Promise<void> {
  const stored = Buffer.allocUnsafe(totalBytes(batches))
  const storedBytes = await handle.read(stored, 0, stored.length, position)
  let at = 0
  for (const batch of batches) {
    if (at + AT.attributes > storedBytes) return
    // A single corrupt field is not a conflict. The replay repairs it.
    const isConflict =
      readBaseOffset(stored, at) === readBaseOffset(batch) &&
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
