/**
 * The aborted transactions of a partition, in the order of their markers.
 *
 * The newest entries are in memory and in the producer snapshot. Older ones are in immutable files of `ENTRIES_PER_FILE` entries, which are
 * read on demand. The snapshot lists each file with its checksum, so a missing or corrupt file is detected, and recovery rebuilds it. The
 * index is independent of the segments, so compaction does not rewrite it.
 *
 * ```
 * <offset of the first marker>.aborted = a table (`number-tables.ts`) of producer id, first offset and marker offset
 * ```
 */
import { crc32c } from '../../protocol/records/crc32c.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { replaceFile } from '../../runtime/atomic-file.ts'
import type { Files } from '../../runtime/runtime.ts'
import { readLogFile } from '../directory/data-dir-files.ts'
import { ABORTED_SUFFIX, offsetName } from '../file-names.ts'
import { encodeTable, TableReader } from './number-tables.ts'

export const ENTRIES_PER_FILE = 1024

/** The producer's transactional batches from `firstOffset` to `markerOffset` are aborted. */
export interface AbortedTransaction {
  readonly producerId: number
  readonly firstOffset: number
  readonly markerOffset: number
}

/** Describes one `.aborted` file. */
export interface AbortedFile {
  readonly firstMarkerOffset: number
  /** The offset of the file's last marker. */
  readonly markerOffset: number
  /** The lowest first offset of the file's transactions. */
  readonly firstOffset: number
  readonly crc: number
}

/** The location of a log's files. */
export interface LogDirectory {
  readonly files: Files
  readonly directory: string
}

const ENTRY_FIELDS = ['producerId', 'firstOffset', 'markerOffset'] as const
const FILE_FIELDS = ['firstMarkerOffset', 'markerOffset', 'firstOffset', 'crc'] as const

export class AbortedIndex {
  #files: AbortedFile[] = []
  /** The entries that are not in a file yet. */
  #recent: AbortedTransaction[] = []
  #dropCount = 0

  get files(): readonly AbortedFile[] {
    return this.#files
  }

  /** Incremented whenever entries are dropped. A read is repeated if this changed between reading the batches and their entries. */
  get dropCount(): number {
    return this.#dropCount
  }

  add(entry: AbortedTransaction): void {
    this.#recent.push(entry)
  }

  /** Rolls back the markers at or above `offset`. They are not durable, and so are never in a file. */
  truncate(offset: number): void {
    this.#recent.length = indexOfMarker(this.#recent, offset)
  }

  /** Drops the transactions that ended below `offset`, once retention or compaction has removed their records. */
  dropBelow(offset: number): void {
    const dropped = [this.#files, this.#recent].map((rows) => rows.splice(0, indexOfMarker(rows, offset)).length)
    if (dropped.some((count) => count > 0)) this.#dropCount++
  }

  /** Like `find`, but returns undefined if a file would have to be read. */
  findInMemory(from: number, endOffset: number): AbortedTransaction[] | undefined {
    return overlapping(this.#files, from, endOffset).length > 0 ? undefined : overlapping(this.#recent, from, endOffset)
  }

  /** Returns the transactions that overlap the offsets from `from` up to `endOffset`. Rejects with `CORRUPT_LOG` if a file is corrupt. */
  async find(location: LogDirectory, from: number, endOffset: number): Promise<AbortedTransaction[]> {
    // Select from both lists before the first read, because `writeFiles` may move entries from one to the other.
    const recent = overlapping(this.#recent, from, endOffset)
    const found: AbortedTransaction[] = []
    for (const file of overlapping(this.#files, from, endOffset))
      found.push(...overlapping(await readAbortedFile(location, file), from, endOffset))
    return found.concat(recent)
  }

  /** Returns the files that are missing or do not match their checksum. */
  async damagedFiles(location: LogDirectory): Promise<AbortedFile[]> {
    const damaged: AbortedFile[] = []
    for (const file of [...this.#files]) if ((await readIfIntact(location, file)) === undefined) damaged.push(file)
    return damaged
  }

  /** Moves the entries below `durableOffset` into as many full files as possible. The caller must sync the directory. */
  async writeFiles({ files, directory }: LogDirectory, durableOffset: number): Promise<void> {
    while (indexOfMarker(this.#recent, durableOffset) >= ENTRIES_PER_FILE) {
      const entries = this.#recent.slice(0, ENTRIES_PER_FILE)
      const content = encodeTable(ENTRY_FIELDS, entries)
      const file = {
        firstMarkerOffset: (entries[0] as AbortedTransaction).markerOffset,
        markerOffset: (entries.at(-1) as AbortedTransaction).markerOffset,
        firstOffset: Math.min(...entries.map(({ firstOffset }) => firstOffset)),
        crc: crc32c(content),
      }
      await replaceFile(files, directory, abortedFileName(file), content)
      this.#files.push(file)
      this.#recent.splice(0, ENTRIES_PER_FILE)
    }
  }

  /** Encodes the index as of `endOffset`, for the producer snapshot. */
  serialize(endOffset: number): Buffer[] {
    return [encodeTable(FILE_FIELDS, this.#files), encodeTable(ENTRY_FIELDS, this.#recent.slice(0, indexOfMarker(this.#recent, endOffset)))]
  }

  /** The inverse of `serialize`. */
  load(tables: TableReader): void {
    this.#files = tables.read(FILE_FIELDS)
    this.#recent = tables.read(ENTRY_FIELDS)
  }
}

export function abortedFileName({ firstMarkerOffset }: AbortedFile): string {
  return offsetName(firstMarkerOffset, ABORTED_SUFFIX)
}

/** Reads one file of the index. Rejects with `CORRUPT_LOG` if it is missing or does not match its checksum. */
async function readAbortedFile(location: LogDirectory, file: AbortedFile): Promise<AbortedTransaction[]> {
  const content = await readIfIntact(location, file)
  if (content !== undefined) return new TableReader(content).read(ENTRY_FIELDS)
  const path = `${location.directory}/${abortedFileName(file)}`
  throw new TidemarkError('CORRUPT_LOG', `${path} is missing or has a wrong checksum. Restart the node to rebuild it from the log`)
}

async function readIfIntact({ files, directory }: LogDirectory, file: AbortedFile): Promise<Buffer | undefined> {
  const content = await readLogFile(files, `${directory}/${abortedFileName(file)}`)
  return content !== undefined && crc32c(content) === file.crc ? content : undefined
}

type OffsetSpan = Pick<AbortedTransaction, 'firstOffset' | 'markerOffset'>

function overlapping<Row extends OffsetSpan>(rows: readonly Row[], from: number, endOffset: number): Row[] {
  return rows.slice(indexOfMarker(rows, from)).filter(({ firstOffset }) => firstOffset < endOffset)
}

/** The index of the first row whose marker is at or above `offset`, or the row count if there is none. */
export function indexOfMarker(rows: readonly { readonly markerOffset: number }[], offset: number): number {
  let [low, high] = [0, rows.length]
  while (low < high) {
    const middle = (low + high) >>> 1
    if ((rows[middle] as { readonly markerOffset: number }).markerOffset < offset) low = middle + 1
    else high = middle
  }
  return low
}
