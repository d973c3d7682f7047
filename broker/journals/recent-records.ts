/** The last small records of output in a shard. A reader usually asks for one just after it is written, and need not decode it again. */
import type { JournalRecord } from '../../protocol/gen/tidemark/v1/journals.ts'
import { sizeOfEntry } from '../../protocol/journals/entries.ts'

const SLOTS = 256
const RECORD_BYTES_MAX = 512

export class RecentRecords {
  readonly #offsets: number[] = []
  readonly #records: JournalRecord[] = []

  add(offset: number, record: JournalRecord): void {
    // The bytes of other entries are views of their request, which must not stay in memory.
    const isPlain = record.entries.every(({ entry }) => entry?.$case === 'chunk')
    if (!isPlain || record.entries.reduce((sum, entry) => sum + sizeOfEntry(entry), 0) > RECORD_BYTES_MAX) return
    this.#offsets[offset % SLOTS] = offset
    this.#records[offset % SLOTS] = record
  }

  get(offset: number): JournalRecord | undefined {
    return this.#offsets[offset % SLOTS] === offset ? this.#records[offset % SLOTS] : undefined
  }
}
