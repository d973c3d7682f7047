/**
 * Decides which journal records a replay copies to the segments, and whether the journal has lost durable records.
 *
 * A record applies only if its log id is the one in `partition.json`, so no damage to the journal can revive the records of a truncated log or
 * a deleted topic. Versions up to 0.3.0 wrote no log ids, and `partition.json` may be damaged. The selection then depends on the barriers, and
 * assumes that lost bytes had one.
 */
import { readLeaderEpoch } from '../../protocol/records/batch-header.ts'
import { LOG_SUFFIX, segmentOfName } from '../file-names.ts'
import type { DecodedJournal, JournalRecord } from './journal-format.ts'

export interface DecodedFile extends DecodedJournal {
  readonly path: string
}

export interface SegmentRecord extends Pick<JournalRecord, 'position' | 'data'> {
  readonly file: string
  readonly logId: string | undefined
  /** The number of earlier gaps in the journal that may have held a barrier. */
  readonly gapCount: number
}

export class JournalSelection {
  /** The records that no barrier cancels, by partition directory. */
  readonly #records: Map<string, SegmentRecord[]>
  #gapCount = 0
  /** The `gapCount` after the last gap in durable bytes. Later gaps can be torn writes. */
  #corruptGapCount = 0
  #damage: string | undefined

  /** `names` are the existing partition directories. Records for other directories belong to deleted logs. */
  constructor(files: readonly DecodedFile[], names: readonly string[]) {
    this.#records = new Map(names.map((name) => [name, []]))
    let lastEndBytes = 0
    for (const [at, file] of files.entries()) {
      const { path, endBytes, syncedBytes, previousBytes } = file
      if (lastEndBytes > 0 && previousBytes !== undefined && previousBytes !== lastEndBytes)
        this.#noteGap(syncedBytes > 0 ? `the journal records before ${path} were missing` : undefined, true)
      if (endBytes > 0) lastEndBytes = endBytes
      this.#addFile(file, (files[at + 1]?.syncedBytes ?? 0) > 0 ? endBytes : syncedBytes)
    }
  }

  /** The partition directories that have records. */
  get names(): string[] {
    return [...this.#records].flatMap(([name, records]) => (records.length > 0 ? name : []))
  }

  /** The first evidence that durable records were lost. `select` can find more. */
  get damage(): string | undefined {
    return this.#damage
  }

  /** The records to replay in the directory `name`, whose log has the id `logId`. */
  select(name: string, logId: string | undefined): SegmentRecord[] {
    const records = this.#records.get(name) ?? []
    if (logId === undefined || records.some((record) => record.logId === undefined)) return this.#selectWithoutIds(records)
    const own = records.filter((record) => record.logId === logId)
    // The log id changes only after a durable barrier. Either that barrier was lost, or the directory is an older copy.
    if (own.length < records.length) this.#damage ??= `the journal had records of another log for ${name}`
    return own
  }

  /**
   * Drops the records before a corrupt gap, whose loss is reported. Those before a torn write must be kept. If that gap had a barrier after
   * all, the log returns to its state before the truncation. It must not get a later leader's batches then, because replicas compare only the
   * leader epochs at their ends.
   */
  #selectWithoutIds(records: readonly SegmentRecord[]): SegmentRecord[] {
    const selected: SegmentRecord[] = []
    for (const record of records) {
      if (record.gapCount < this.#corruptGapCount) continue
      const last = selected.at(-1)
      const followsGap = last !== undefined && last.gapCount < record.gapCount
      if (followsGap && readLeaderEpoch(record.data[0] as Buffer) !== readLeaderEpoch(last.data.at(-1) as Buffer)) break
      selected.push(record)
    }
    return selected
  }

  #addFile({ path, records, gaps }: DecodedFile, durableBytes: number): void {
    let from = 0
    for (const { index, position, sizeBytes, isSingleRecord } of gaps) {
      for (const record of records.slice(from, index)) this.#addRecord(record)
      from = index
      // A barrier is written twice.
      this.#noteGap(position < durableBytes ? `${sizeBytes} bytes of ${path} were corrupt` : undefined, !isSingleRecord)
    }
    for (const record of records.slice(from)) this.#addRecord(record)
  }

  /** `damage` is undefined if the gap can be a torn write. */
  #noteGap(damage: string | undefined, mayHideBarrier: boolean): void {
    this.#damage ??= damage
    if (!mayHideBarrier) return
    this.#gapCount++
    if (damage !== undefined) this.#corruptGapCount = this.#gapCount
  }

  #addRecord({ target, position, data }: JournalRecord): void {
    const [name = '', file, logId] = target.split('/')
    const records = this.#records.get(name)
    if (records === undefined) return
    // A target without a file is a barrier.
    if (file === undefined) records.length = 0
    else if (data.length > 0 && segmentOfName(file, LOG_SUFFIX) !== undefined)
      records.push({ file, logId, position, data, gapCount: this.#gapCount })
  }
}
