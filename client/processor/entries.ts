/**
 * The state of one partition as entries, with the changes since the last commit. A key's state, each of its timers and each of its windows is
 * one entry, so that changing one costs the same however many others there are.
 *
 * The id of an entry is its key in base64url, a space, and a *slot*, whose first letter is its kind.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import type { Entry, StateFile } from './state-file.ts'

/** A synchronous codec. */
export interface EntryCodec<T> {
  encode(value: T): Buffer
  decode(bytes: Buffer): T
}

/** A decoded entry. A value that changes many times between two commits is encoded once. */
interface Cell {
  readonly id: string
  value: unknown
  dueMs: number | null
  /** The due time in the file. Undefined unless the file is known to have the entry. */
  storedDueMs: number | null | undefined
  /** Undefined unless the file lacks the value. */
  codec: EntryCodec<unknown> | undefined
}

type Change = Omit<Entry, 'bytes'> & { readonly bytes: Buffer | null }

const BYTES: EntryCodec<Buffer> = { encode: (bytes) => bytes, decode: (bytes) => bytes }

/** The approximate memory use of an entry beside its bytes. */
const ENTRY_BYTES = 300

export class Entries {
  /** No entry is due before this time. */
  nextDueMs: number
  /** The approximate memory use of the changes and the decoded entries. */
  memoryBytes = 0
  readonly #file: StateFile
  readonly #bytesMax: number
  #cells = new Map<string, Cell>()
  #unwritten: Cell[] = []
  #changes = new Map<string, Change>()
  /** The changes of the last commit. Most of those entries are usually changed again. */
  #recent = new Map<string, Change>()

  /** `bytesMax` is the maximum size of a record in the changelog. */
  constructor(file: StateFile, bytesMax: number) {
    this.#bytesMax = bytesMax
    this.#file = file
    this.nextDueMs = file.firstDue()?.dueMs ?? Number.POSITIVE_INFINITY
  }

  get<T>(id: string, codec: EntryCodec<T>): T | undefined {
    const cell = this.#cells.get(id)
    if (cell !== undefined) return cell.value as T | undefined
    const stored = this.#recent.get(id) ?? this.#file.get(id)
    const bytes = stored?.bytes ?? undefined
    const value = bytes && codec.decode(bytes)
    this.memoryBytes += bytes?.length ?? 0
    this.#addCell(id, stored).value = value
    return value
  }

  /** Undefined deletes the entry. */
  set<T>(id: string, value: T | undefined, codec: EntryCodec<T>, dueMs: number | null): void {
    if (codec === BYTES && value !== undefined) this.memoryBytes += this.#checked(id, value as Buffer).length
    const cell = this.#cells.get(id) ?? this.#addCell(id, this.#recent.get(id))
    if (cell.codec === undefined) this.#unwritten.push(cell)
    cell.value = value
    cell.dueMs = dueMs
    cell.codec = codec
    if (dueMs !== null && dueMs < this.nextDueMs) this.nextDueMs = dueMs
  }

  range(from: string, to: string, limit: number): Entry[] {
    this.#write()
    return this.#file.range(from, to, limit)
  }

  /** The first entry that is due at `watermarkMs`. */
  firstDue(watermarkMs: number): Entry | undefined {
    if (watermarkMs < this.nextDueMs) return undefined
    this.#write()
    const first = this.#file.firstDue()
    this.nextDueMs = first?.dueMs ?? Number.POSITIVE_INFINITY
    return watermarkMs < this.nextDueMs ? undefined : first
  }

  /** Writes the changes to the file, and returns the last one of each entry. */
  takeChanges(): Iterable<Change> {
    this.#write()
    this.#recent = this.#changes
    this.#changes = new Map()
    this.#cells = new Map()
    this.memoryBytes = 0
    return this.#recent.values()
  }

  #checked(id: string, bytes: Buffer): Buffer {
    if (id.length + bytes.length + ENTRY_BYTES <= this.#bytesMax) return bytes
    const problem = `the state of key ${JSON.stringify(parseId(id).key?.toString('utf8', 0, 100) ?? null)} has ${bytes.length} bytes`
    throw new TidemarkError('RECORD_TOO_LARGE', `${problem}; make it smaller, or raise max.message.bytes of the topic of the state`)
  }

  #addCell(id: string, stored: Change | undefined): Cell {
    const cell: Cell = { id, value: undefined, dueMs: null, storedDueMs: stored?.bytes ? stored.dueMs : undefined, codec: undefined }
    this.#cells.set(id, cell)
    this.memoryBytes += ENTRY_BYTES + id.length
    return cell
  }

  #write(): void {
    // In the order of the file, each of its pages is loaded and written once.
    for (const cell of this.#unwritten.splice(0).sort((a, b) => (a.id < b.id ? -1 : 1))) {
      const { id, dueMs, value, codec } = cell
      const bytes = value === undefined ? null : this.#checked(id, (codec as EntryCodec<unknown>).encode(value))
      cell.codec = undefined
      if (bytes !== null && cell.storedDueMs === dueMs) this.#file.update(id, bytes)
      else this.#file.put(id, dueMs, bytes)
      cell.storedDueMs = bytes === null ? undefined : dueMs
      this.#changes.set(id, { id, dueMs, bytes })
    }
  }
}

/** What the entries of a key need from their processor. */
export interface EntryCodecs {
  /** The codec of the option `state`. */
  readonly state: EntryCodec<unknown>
  /** Decodes a value of an input. */
  readonly inputValue: (topic: string, bytes: Buffer) => unknown
}

/** The entries of one key, by slot. Read a slot either as bytes or as a value, not as both. */
export class KeyEntries {
  readonly codecs: EntryCodecs
  readonly #entries: Entries
  readonly #prefix: string

  constructor(entries: Entries, prefix: string, codecs: EntryCodecs) {
    this.#entries = entries
    this.#prefix = prefix
    this.codecs = codecs
  }

  getValue(slot: string): unknown {
    return this.#entries.get(this.#prefix + slot, this.codecs.state)
  }

  setValue(slot: string, value: unknown, dueMs: number): void {
    this.#entries.set(this.#prefix + slot, value, this.codecs.state, dueMs)
  }

  getBytes(slot: string): Buffer | undefined {
    return this.#entries.get(this.#prefix + slot, BYTES)
  }

  setBytes(slot: string, bytes: Buffer | undefined, dueMs: number | null = null): void {
    this.#entries.set(this.#prefix + slot, bytes, BYTES, dueMs)
  }

  /** The first entries whose slots are at least `from` and below `to`. */
  range(from: string, to: string, limit = -1): { readonly slot: string; readonly dueMs: number | null; readonly bytes: Buffer }[] {
    const prefix = this.#prefix
    return this.#entries.range(prefix + from, prefix + to, limit).map(({ id, ...rest }) => ({ ...rest, slot: id.slice(prefix.length) }))
  }
}

/** Records without a key share the prefix `*`. */
export function prefixOf(key: Buffer | null): string {
  return `${key === null ? '*' : key.toString('base64url')} `
}

export function parseId(id: string): { readonly prefix: string; readonly key: Buffer | null; readonly slot: string } {
  const end = id.indexOf(' ')
  return { prefix: id.slice(0, end + 1), key: id[0] === '*' ? null : Buffer.from(id.slice(0, end), 'base64url'), slot: id.slice(end + 1) }
}
