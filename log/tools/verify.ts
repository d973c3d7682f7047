/**
 * Verifies the files of closed partitions for `tidemark log verify`. It never writes.
 *
 * A finding has severity `damage` if data is lost or a node would refuse to open the partition. It is `repairable` if the next start fixes
 * it automatically, such as an index that can be rebuilt or a tail that was never acknowledged as durable.
 */
import type { Files } from '../../runtime/runtime.ts'
import { abortedFileName } from '../transactions/aborted-index.ts'
import { follows } from '../segments/batch-walk.ts'
import { type Checkpoint, parseCheckpoint } from '../checkpoint.ts'
import { readLogFile } from '../directory/data-dir-files.ts'
import { dumpSegment } from './dump.ts'
import {
  ADDITIONAL_NODES_DIRECTORY,
  CHECKPOINT_FILE,
  DELETED_SUFFIX,
  LEADER_EPOCHS_FILE,
  LOG_SUFFIX,
  OFFSET_INDEX_SUFFIX,
  offsetName,
  PARTITION_FILE,
  type SegmentId,
  SNAPSHOT_SUFFIX,
  segmentName,
  TIME_INDEX_SUFFIX,
} from '../file-names.ts'
import { LeaderEpochs } from '../leader-epochs.ts'
import { OffsetIndex } from '../segments/offset-index.ts'
import { readPartitionFile } from '../directory/partition-directory.ts'
import { ProducerState } from '../producer-state.ts'
import { chooseSegments, isStray, withoutCheckpoint } from '../segments/segment-files.ts'
import { TimeIndex } from '../segments/time-index.ts'
import { type SavedTransactions, TransactionCheck } from './verify-transactions.ts'

export interface Finding {
  readonly file: string
  /** The byte position, or undefined if the finding applies to the whole file. */
  readonly position: number | undefined
  readonly severity: 'damage' | 'repairable'
  readonly problem: string
}

export interface VerifiedPartition {
  readonly directory: string
  readonly segmentCount: number
  readonly batchCount: number
  readonly recordCount: number
  readonly sizeBytes: number
  readonly findings: readonly Finding[]
}

/** Returns the data directory, followed by those of the additional nodes inside it. */
export async function machineDataDirs(files: Files, path: string): Promise<string[]> {
  const parent = `${path}/${ADDITIONAL_NODES_DIRECTORY}`
  const names = (await files.stat(parent)) === undefined ? [] : await files.list(parent)
  const paths = [path]
  for (const name of names.filter((one) => /^\d+$/.test(one)).sort())
    if ((await files.stat(`${parent}/${name}/topics`)) !== undefined) paths.push(`${parent}/${name}`)
  return paths
}

/** Verifies the partitions of a data directory sequentially. */
export async function* verifyDataDir(files: Files, path: string): AsyncGenerator<VerifiedPartition> {
  const topics = `${path}/topics`
  for (const name of (await files.list(topics)).sort()) {
    if (!name.endsWith(DELETED_SUFFIX)) yield await verifyPartition(files, `${topics}/${name}`)
  }
}

export async function verifyPartition(files: Files, directory: string): Promise<VerifiedPartition> {
  const verifier = new Verifier(files, directory)
  return verifier.run()
}

class Verifier {
  readonly #files: Files
  readonly #directory: string
  readonly #findings: Finding[] = []
  #batchCount = 0
  #recordCount = 0
  #sizeBytes = 0

  constructor(files: Files, directory: string) {
    this.#files = files
    this.#directory = directory
  }

  async run(): Promise<VerifiedPartition> {
    const names = await this.#files.list(this.#directory)
    await this.#checkPartitionFile()
    const checkpoint = await this.#readCheckpoint()
    const transactions = new TransactionCheck(await this.#checkState(checkpoint))
    const start = checkpoint ?? withoutCheckpoint(names)
    await this.#checkMarks(start, names)
    const chosen = chooseSegments(names, start)
    const ids = [...chosen.values()].filter((id) => names.includes(segmentName(id, LOG_SUFFIX)))
    let expectedBase: number | undefined
    for (const [at, id] of ids.entries()) {
      if (expectedBase !== undefined && !follows(id.baseOffset, expectedBase, start.compaction.sparseBelow))
        this.#report(
          segmentName(id, LOG_SUFFIX),
          undefined,
          'damage',
          `begins at offset ${id.baseOffset} where ${expectedBase} is expected`,
        )
      expectedBase = await this.#checkSegment(id, at === ids.length - 1, start, transactions)
    }
    // Corrupt batches are reported already, and would make an intact snapshot look wrong.
    const mismatch = this.#findings.some(({ severity }) => severity === 'damage') ? undefined : transactions.snapshotMismatch()
    if (mismatch !== undefined)
      this.#report(
        offsetName(start.recoveryOffset, SNAPSHOT_SUFFIX),
        undefined,
        'damage',
        `${mismatch}; delete it, and the next start rebuilds it`,
      )
    for (const name of names) if (isStray(name, chosen)) this.#report(name, undefined, 'repairable', 'is a leftover and will be removed')
    return {
      directory: this.#directory,
      segmentCount: ids.length,
      batchCount: this.#batchCount,
      recordCount: this.#recordCount,
      sizeBytes: this.#sizeBytes,
      findings: this.#findings,
    }
  }

  #report(name: string, position: number | undefined, severity: Finding['severity'], problem: string): void {
    this.#findings.push({ file: `${this.#directory}/${name}`, position, severity, problem })
  }

  #read(name: string): Promise<Buffer | undefined> {
    return readLogFile(this.#files, `${this.#directory}/${name}`)
  }

  async #checkPartitionFile(): Promise<void> {
    try {
      const present = await readPartitionFile(this.#files, this.#directory)
      if (present === undefined) this.#report(PARTITION_FILE, undefined, 'damage', 'is missing')
    } catch {
      this.#report(PARTITION_FILE, undefined, 'damage', 'is damaged')
    }
  }

  async #readCheckpoint(): Promise<Checkpoint | undefined> {
    const content = await this.#read(CHECKPOINT_FILE)
    if (content === undefined) return undefined
    try {
      return parseCheckpoint(content, CHECKPOINT_FILE)
    } catch {
      this.#report(CHECKPOINT_FILE, undefined, 'damage', 'is damaged')
      return undefined
    }
  }

  /**
   * Checks the producer snapshot, the aborted index and the leader epochs, which recovery can rebuild from the log. Returns the saved
   * transaction state if it is intact.
   */
  async #checkState(checkpoint: Checkpoint | undefined): Promise<SavedTransactions | undefined> {
    if (checkpoint === undefined || checkpoint.segments.length === 0) return undefined
    const epochs = await this.#read(LEADER_EPOCHS_FILE)
    if (epochs === undefined || LeaderEpochs.parse(epochs) === undefined)
      this.#report(LEADER_EPOCHS_FILE, undefined, 'repairable', epochs === undefined ? 'is missing' : 'is damaged')
    const name = offsetName(checkpoint.recoveryOffset, SNAPSHOT_SUFFIX)
    const snapshot = await this.#read(name)
    const producers = snapshot && ProducerState.parse(snapshot)
    if (producers === undefined) this.#report(name, undefined, 'repairable', snapshot === undefined ? 'is missing' : 'is damaged')
    const location = { files: this.#files, directory: this.#directory }
    const damaged = (await producers?.transactions?.aborted.damagedFiles(location)) ?? []
    for (const file of damaged) this.#report(abortedFileName(file), undefined, 'repairable', 'is missing or damaged')
    if (producers === undefined || damaged.length > 0) return undefined
    const { logStartOffset: startOffset, recoveryOffset: endOffset } = checkpoint
    const { open = new Map(), aborted } = producers.transactions ?? {}
    return { startOffset, endOffset, open, aborted: (await aborted?.find(location, startOffset, endOffset)) ?? [] }
  }

  async #checkMarks({ segments }: Checkpoint, names: readonly string[]): Promise<void> {
    for (const mark of segments) {
      const name = segmentName(mark, LOG_SUFFIX)
      const fileBytes = names.includes(name) ? ((await this.#files.stat(`${this.#directory}/${name}`))?.sizeBytes ?? 0) : 0
      if (fileBytes < mark.sizeBytes) this.#report(name, fileBytes, 'damage', `has ${fileBytes} bytes, ${mark.sizeBytes} were durable`)
    }
  }

  /**
   * Verifies a segment and its indexes. Returns the expected base offset of the next segment, or undefined if corruption prevents
   * determining it.
   */
  async #checkSegment(
    id: SegmentId,
    isLast: boolean,
    { segments, compaction, recoveryOffset }: Checkpoint,
    transactions: TransactionCheck,
  ): Promise<number | undefined> {
    const base = id.baseOffset
    const name = segmentName(id, LOG_SUFFIX)
    const durableBytes = segments.find((mark) => mark.baseOffset === base)?.sizeBytes ?? 0
    const indexes = new IndexCheck(
      await this.#read(segmentName(id, OFFSET_INDEX_SUFFIX)),
      await this.#read(segmentName(id, TIME_INDEX_SUFFIX)),
      base,
    )
    let expected = base
    let end = 0
    for await (const item of dumpSegment(this.#files, `${this.#directory}/${name}`)) {
      // An error in the last segment beyond its durable size is repairable: a crash can leave such a tail, and recovery truncates it.
      const severity = isLast && item.position >= durableBytes ? 'repairable' : 'damage'
      if (item.kind === 'damage') {
        this.#report(name, item.position, item.isOtherFormat === true || item.isUnreadable === true ? 'damage' : severity, item.what)
        return undefined
      }
      const { header, position } = item
      if (!item.isChecksumRight) this.#report(name, position, severity, `the checksum of the batch at offset ${header.baseOffset} is wrong`)
      if (!follows(header.baseOffset, expected, compaction.sparseBelow))
        this.#report(name, position, severity, `offset ${header.baseOffset} where ${expected} is expected`)
      const problem = transactions.checkBatch(item.batch)
      if (problem !== undefined && item.isChecksumRight) this.#report(name, position, severity, problem)
      indexes.checkBatch(position, header.lastOffset, header.maxTimestamp)
      expected = header.lastOffset + 1
      end = position + header.sizeBytes
      if (end === durableBytes && base === segments.at(-1)?.baseOffset && expected !== recoveryOffset)
        this.#report(
          CHECKPOINT_FILE,
          undefined,
          'damage',
          `has recovery offset ${recoveryOffset}, but the durable data ends at offset ${expected}`,
        )
      this.#batchCount++
      this.#recordCount += header.recordCount
      this.#sizeBytes += header.sizeBytes
    }
    for (const [suffix, problem] of indexes.problems(end, end <= durableBytes))
      this.#report(segmentName(id, suffix), undefined, 'repairable', problem)
    return expected
  }
}

/** Validates a segment's indexes against its batches, which are supplied in order. */
class IndexCheck {
  readonly #base: number
  readonly #offsetBytes: Buffer | undefined
  readonly #timeBytes: Buffer | undefined
  readonly #offsets: { readonly relativeOffset: number; readonly position: number }[]
  readonly #times: { readonly timestampMs: number; readonly relativeOffset: number }[]
  readonly #problems: [suffix: string, problem: string][] = []
  #largestMs = -1
  #lastTimeMs = -1

  constructor(offsetBytes: Buffer | undefined, timeBytes: Buffer | undefined, base: number) {
    this.#base = base
    this.#offsetBytes = offsetBytes
    this.#timeBytes = timeBytes
    const offsets = offsetBytes && OffsetIndex.parse(offsetBytes, Number.POSITIVE_INFINITY)
    const times = timeBytes && TimeIndex.parse(timeBytes)
    if (offsetBytes !== undefined && offsets === undefined) this.#problems.push([OFFSET_INDEX_SUFFIX, 'is damaged'])
    if (timeBytes !== undefined && times === undefined) this.#problems.push([TIME_INDEX_SUFFIX, 'is damaged'])
    this.#offsets = [...(offsets?.entries() ?? [])]
    this.#times = [...(times?.entries() ?? [])]
  }

  checkBatch(position: number, lastOffset: number, maxTimestampMs: number): void {
    const entry = this.#offsets[0]
    if (entry !== undefined && entry.position <= position) {
      this.#offsets.shift()
      const isRight = entry.position === position && entry.relativeOffset === lastOffset - this.#base
      if (!isRight)
        this.#problems.push([
          OFFSET_INDEX_SUFFIX,
          `maps offset ${this.#base + entry.relativeOffset} to byte ${entry.position}, but the batch at or after that byte ends at offset ${lastOffset}`,
        ])
    }
    const time = this.#times[0]
    if (time !== undefined && time.relativeOffset <= lastOffset - this.#base) {
      this.#times.shift()
      this.#lastTimeMs = time.timestampMs
      const isRight =
        time.relativeOffset === lastOffset - this.#base && time.timestampMs === maxTimestampMs && maxTimestampMs > this.#largestMs
      if (!isRight)
        this.#problems.push([
          TIME_INDEX_SUFFIX,
          `wrongly lists ${time.timestampMs} as the largest timestamp up to offset ${this.#base + time.relativeOffset}`,
        ])
    }
    this.#largestMs = Math.max(this.#largestMs, maxTimestampMs)
  }

  /** Yields all problems in the indexes of a segment of `end` bytes. If `isComplete`, the indexes must cover the whole segment. */
  *problems(end: number, isComplete: boolean): Generator<[suffix: string, problem: string]> {
    yield* this.#problems
    if (!isComplete || end === 0) return
    if (this.#offsetBytes === undefined) yield [OFFSET_INDEX_SUFFIX, 'is missing']
    if (this.#timeBytes === undefined) yield [TIME_INDEX_SUFFIX, 'is missing']
    else if (this.#problems.length === 0 && this.#lastTimeMs !== this.#largestMs)
      yield [TIME_INDEX_SUFFIX, `ends with timestamp ${this.#lastTimeMs}, but the largest timestamp is ${this.#largestMs}`]
    if (this.#offsets.length > 0) yield [OFFSET_INDEX_SUFFIX, `has ${this.#offsets.length} entries beyond the end of the log`]
  }
}
