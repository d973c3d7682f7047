/**
 * The leader epoch cache: the start offset of each leader epoch. Replicas use it to find where their logs diverge.
 *
 * It is stored in the text file `leader-epoch-checkpoint`: the version (1), the entry count, one `epoch startOffset` line per entry, and a
 * final line with `crc` and a CRC-32C of the preceding text. Without the checksum, a flipped bit could make a replica truncate acknowledged
 * records. Version 0, Kafka's format, has no checksum line. The file is written with each checkpoint. Recovery replays later batches, and
 * rebuilds the file from the log if it is missing or corrupt.
 */
import { crc32c } from '../protocol/records/crc32c.ts'

export interface LeaderEpochEntry {
  readonly epoch: number
  readonly startOffset: number
}

const VERSION = 1
const VERSION_WITHOUT_CRC = 0

export class LeaderEpochs {
  /** The cached entries. Epochs and start offsets both strictly increase. */
  #entries: LeaderEpochEntry[]
  #latest: number

  constructor(entries: readonly LeaderEpochEntry[] = []) {
    this.#entries = [...entries]
    this.#latest = entries.at(-1)?.epoch ?? -1
  }

  get entries(): readonly LeaderEpochEntry[] {
    return this.#entries
  }

  /** The latest epoch, or -1 if there are no entries. */
  get latest(): number {
    return this.#latest
  }

  /** Records that a batch of `epoch` was appended at `offset`. */
  assign(epoch: number, offset: number): void {
    if (epoch <= this.#latest) return
    this.#setEntries([...this.#entries.filter((entry) => entry.startOffset < offset), { epoch, startOffset: offset }])
  }

  /** Removes the epochs that start at or above the new log end offset. */
  truncateFromEnd(offset: number): void {
    this.#setEntries(this.#entries.filter((entry) => entry.startOffset < offset))
  }

  /** Removes the epochs that end at or below the new log start offset. */
  truncateFromStart(offset: number): void {
    const floor = this.#entries.findLast((entry) => entry.startOffset <= offset)
    const later = this.#entries.filter((entry) => entry.startOffset > offset)
    this.#setEntries(floor === undefined ? later : [{ epoch: floor.epoch, startOffset: Math.max(floor.startOffset, offset) }, ...later])
  }

  /** Returns the largest epoch at or below `epoch` and its end offset. If there is none, returns epoch -1 and `logStart`. */
  endOf(epoch: number, logStart: number, logEnd: number): { readonly epoch: number; readonly endOffset: number } {
    const at = this.#entries.findLastIndex((entry) => entry.epoch <= epoch)
    const found = this.#entries[at]
    if (found === undefined) return { epoch: -1, endOffset: logStart }
    return { epoch: found.epoch, endOffset: this.#entries[at + 1]?.startOffset ?? logEnd }
  }

  /** Returns the epoch of the record at `offset` (-1 if unknown) and that epoch's end offset. */
  at(offset: number): { readonly epoch: number; readonly endOffset: number } {
    const at = this.#entries.findLastIndex(({ startOffset }) => startOffset <= offset)
    return { epoch: this.#entries[at]?.epoch ?? -1, endOffset: this.#entries[at + 1]?.startOffset ?? Number.POSITIVE_INFINITY }
  }

  serialize(): Buffer {
    const text = linesOf(VERSION, this.#entries)
    return Buffer.from(`${text}${checksumLineOf(text)}`)
  }

  /** Parses a `leader-epoch-checkpoint` file of version 0 or 1. Returns undefined if the content is invalid. */
  static parse(content: Buffer): LeaderEpochs | undefined {
    const text = content.toString('latin1')
    const entries = text.split('\n').flatMap((line) => {
      const match = /^(\d+) (\d+)$/.exec(line)
      return match === null ? [] : [{ epoch: Number(match[1]), startOffset: Number(match[2]) }]
    })
    const sealed = linesOf(VERSION, entries)
    const isIntact = text === `${sealed}${checksumLineOf(sealed)}` || text === linesOf(VERSION_WITHOUT_CRC, entries)
    const isValid =
      isIntact &&
      entries.every(
        (entry, at) => Number.isSafeInteger(entry.epoch) && Number.isSafeInteger(entry.startOffset) && isAfter(entry, entries[at - 1]),
      )
    return isValid ? new LeaderEpochs(entries) : undefined
  }

  #setEntries(entries: LeaderEpochEntry[]): void {
    this.#entries = entries
    this.#latest = entries.at(-1)?.epoch ?? -1
  }
}

function linesOf(version: number, entries: readonly LeaderEpochEntry[]): string {
  return [version, entries.length, ...entries.map(({ epoch, startOffset }) => `${epoch} ${startOffset}`), ''].join('\n')
}

function checksumLineOf(text: string): string {
  return `crc ${crc32c(Buffer.from(text))}\n`
}

function isAfter(entry: LeaderEpochEntry, previous: LeaderEpochEntry | undefined): boolean {
  return previous === undefined || (entry.epoch > previous.epoch && entry.startOffset > previous.startOffset)
}
