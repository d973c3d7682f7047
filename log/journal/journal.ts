/**
 * The journal of a data directory: a write-ahead log through which small appends to many partitions share one write and one fsync.
 *
 * A journal record names a position in a segment file and the bytes that belong there. The log keeps those batches in memory and stores
 * them in its segment later, in larger writes. A journal file is removed once the segments have all its data durably. After a crash,
 * `journal-replay.ts` copies the records to the segments before any log is opened.
 *
 * The journal is only an optimization: whenever it is off, full or unavailable, logs write to their segments directly.
 */
import { totalBytes } from '../../protocol/bytes/buffers.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { Runtime, Timer } from '../../runtime/runtime.ts'
import { allOf, mapConcurrently } from '../../runtime/concurrently.ts'
import { makeDurableDirectory, withStorageErrors } from '../directory/data-dir-files.ts'
import type { DirectoryHealth } from '../directory/directory-health.ts'
import type { DirectoryOwner } from '../directory/directory-owner.ts'
import { type JournalEntry, JournalFile } from './journal-file.ts'
import { ENDED_FILE, JOURNAL_DIRECTORY, journalFileName, SALT_BYTES, SPARE_FILE } from './journal-format.ts'

/** The journal turns on when `logsMin` logs write within this interval, and stays on for `STAY_ON_MS`. */
const ACTIVITY_WINDOW_MS = 50
const STAY_ON_MS = 1000

/** This many tiny writes within the same interval turn the journal on for tiny writes, even if they are all from one log. */
const TINY_WRITES_MIN = 10

/** A file is retired at this age even if it is not full, so that the segments of an idle node are complete. */
const FILE_AGE_MAX_MS = 30_000

/** Backoff after a file could not be created or retired. */
const RETRY_MS = 1000

/** Estimated memory of a journaled batch besides its bytes. It counts toward the journal's size, which bounds that memory. */
const BATCH_OVERHEAD_BYTES = 512

/** Logs that are synced concurrently when a file is retired. Kept low, so that the journal's own I/O finds a free thread. */
const RETIRE_CONCURRENCY = 2
const CLOSE_CONCURRENCY = 32

export interface JournalLimits {
  /** The size of all files together. 0 disables the journal. */
  readonly maxBytes: number
  /** The number of logs that must be writing at the same time for the journal to be used. */
  readonly logsMin: number
}

/** A log that writes to the journal. */
export interface JournalSource {
  /** The name of its directory. */
  readonly name: string
  /** Resolves when the log no longer needs the entries that it has written. */
  release(): Promise<void>
}

export interface JournalParts {
  readonly dataDir: string
  readonly runtime: Runtime
  readonly health: DirectoryHealth
  readonly owner: DirectoryOwner
  readonly limits: JournalLimits
}

interface Generation {
  readonly path: string
  readonly file: JournalFile
  readonly sources: Set<JournalSource>
  /** Fires when the file has reached its maximum age. */
  readonly timer: Timer
  /** The monotonic time from which an append starts the next file. */
  readonly replaceAtMs: number
  bytes: number
  /** Set once the file accepts no more entries. Resolves when they are all durable. */
  sealed: Promise<void> | undefined
}

export class Journal {
  readonly #parts: JournalParts
  readonly #directory: string
  /** The files on disk, oldest first. Only the last one can be unsealed. */
  readonly #generations: Generation[] = []
  /** Whether a retired file is available for reuse. Overwriting a file is cheaper than extending one, and so is the fsync that follows. */
  #hasSpare = false
  #sequence = 0
  #bytes = 0
  readonly #activeNames = new Set<string>()
  #windowEndsMs = Number.NEGATIVE_INFINITY
  #onUntilMs = Number.NEGATIVE_INFINITY
  #tinyCount = 0
  #tinyUntilMs = Number.NEGATIVE_INFINITY
  #openAfterMs = Number.NEGATIVE_INFINITY
  #opening: Promise<Generation> | undefined
  #retiring: Promise<void> | undefined
  #retryTimer: Timer | undefined
  #isClosed = false

  constructor(parts: JournalParts) {
    this.#parts = parts
    this.#directory = `${parts.dataDir}/${JOURNAL_DIRECTORY}`
  }

  /** Notes that a log has a small write, and returns whether it should `append` that write to the journal. */
  accepts(source: JournalSource, isTiny: boolean): boolean {
    const { runtime, limits } = this.#parts
    if (this.#isClosed || this.#bytes >= limits.maxBytes) return false
    const nowMs = runtime.clock.monotonic()
    if (nowMs >= this.#windowEndsMs) {
      this.#activeNames.clear()
      this.#tinyCount = 0
      this.#windowEndsMs = nowMs + ACTIVITY_WINDOW_MS
    }
    if (this.#activeNames.size < limits.logsMin) this.#activeNames.add(source.name)
    if (this.#activeNames.size >= limits.logsMin) this.#onUntilMs = nowMs + STAY_ON_MS
    if (isTiny && ++this.#tinyCount >= TINY_WRITES_MIN) this.#tinyUntilMs = nowMs + STAY_ON_MS
    if (nowMs >= this.#onUntilMs && !(isTiny && nowMs < this.#tinyUntilMs)) return false
    const current = this.#current
    // The next file starts at half of the limit or shortly before the maximum age, so that appends continue while this one is retired.
    const needsFile = current === undefined || current.bytes * 2 >= limits.maxBytes || nowMs >= current.replaceAtMs
    if (needsFile && this.#opening === undefined && nowMs >= this.#openAfterMs) this.#open().catch(() => {})
    return current !== undefined
  }

  /** Appends an entry. The call must follow `accepts` synchronously. */
  append(source: JournalSource, entry: JournalEntry): void {
    const current = this.#current as Generation
    const bytes = totalBytes(entry.data) + entry.data.length * BATCH_OVERHEAD_BYTES
    current.bytes += bytes
    this.#bytes += bytes
    current.sources.add(source)
    current.file.append(entry)
  }

  /** Starts an fsync of all written entries. Sealed files are already being synced. */
  syncSoon(): void {
    this.#current?.file.syncSoon()
  }

  /**
   * Durably cancels the entries for the directory `name` with a barrier. This must precede a change of its log id. A replay needs the barrier
   * if it cannot compare log ids: when `partition.json` is damaged, or after a downgrade.
   */
  async cancel(name: string): Promise<void> {
    if (!this.#generations.some(({ sources }) => [...sources].some((source) => source.name === name))) return
    while (this.#current === undefined) {
      if (this.#isClosed) throw new TidemarkError('SHUTTING_DOWN', undefined, { outcome: 'failed' })
      await this.#open()
    }
    const { promise, resolve, reject } = Promise.withResolvers<void>()
    const barrier = { target: name, position: 0, data: [], written: () => this.syncSoon(), synced: resolve, failed: reject }
    // Replay skips a corrupt record. With a second copy, the loss of a single record never removes a barrier.
    this.#current.file.append({ ...barrier, synced() {} })
    this.#current.file.append(barrier)
    await withStorageErrors(this.#directory, () => promise, this.#parts.health)
  }

  /** Retires all files. Rejects if the segments cannot take their data, in which case the next start replays them. */
  async close(): Promise<void> {
    this.#isClosed = true
    await this.#opening?.catch(() => {})
    await Promise.all(this.#generations.map((generation) => this.#seal(generation)))
    await this.#retiring
    this.#retryTimer?.cancel()
    if (this.#sequence > 0 && this.#parts.health.failure === undefined) await this.#retireSealed(CLOSE_CONCURRENCY)
  }

  get #current(): Generation | undefined {
    const last = this.#generations.at(-1)
    return last?.sealed === undefined ? last : undefined
  }

  /** Starts the next file, and retires the current one. */
  #open(): Promise<Generation> {
    const { runtime, health } = this.#parts
    this.#opening ??= withStorageErrors(this.#directory, () => this.#createFile(), health)
      .catch((error: unknown) => {
        this.#openAfterMs = runtime.clock.monotonic() + RETRY_MS
        throw error
      })
      .finally(() => {
        this.#opening = undefined
        this.#retireSoon()
      })
    return this.#opening
  }

  async #createFile(): Promise<Generation> {
    const { runtime, health, owner } = this.#parts
    health.checkNotFailed()
    const salt = runtime.random.bytes(SALT_BYTES)
    const path = `${this.#directory}/${journalFileName(this.#sequence++, salt)}`
    await makeDurableDirectory(runtime.files, this.#directory)
    if (this.#hasSpare) {
      this.#hasSpare = false
      await runtime.files.rename(`${this.#directory}/${SPARE_FILE}`, path)
    }
    const handle = await runtime.files.open(path, 'create')
    let fileBytes: number
    try {
      fileBytes = (await handle.stat()).sizeBytes
      await health.syncDirectory(this.#directory)
      // The identity file announces the journal only once it exists, so that a missing journal is a sign of damage.
      await owner.setJournalInUse(true)
    } catch (error) {
      await handle.close()
      throw error
    }
    const last = this.#generations.at(-1)
    const previous = last && this.#seal(last)
    const file = new JournalFile({ runtime, health, handle, fileBytes, salt, previous, previousBytes: last?.file.endBytes() })
    const timer = runtime.timers.after(FILE_AGE_MAX_MS, () => {
      void this.#seal(generation)
      this.#retireSoon()
    })
    const replaceAtMs = runtime.clock.monotonic() + FILE_AGE_MAX_MS - STAY_ON_MS
    const generation: Generation = { path, file, sources: new Set(), timer, replaceAtMs, bytes: 0, sealed: undefined }
    this.#generations.push(generation)
    return generation
  }

  #seal(generation: Generation): Promise<void> {
    generation.timer.cancel()
    generation.sealed ??= generation.file.seal()
    return generation.sealed
  }

  #retireSoon(): void {
    const { runtime, health } = this.#parts
    if (this.#retiring !== undefined || this.#isClosed || health.failure !== undefined) return
    this.#retryTimer?.cancel()
    this.#retiring = this.#retireSealed(RETIRE_CONCURRENCY).then(
      () => {
        this.#retiring = undefined
        if (this.#generations[0]?.sealed !== undefined) this.#retireSoon()
      },
      () => {
        // The log or `DirectoryHealth` has reported the cause, which is usually a full disk.
        this.#retiring = undefined
        this.#retryTimer = runtime.timers.after(RETRY_MS, () => this.#retireSoon())
      },
    )
  }

  /** Removes the sealed files. The oldest goes first, because a barrier must outlive the entries that it cancels. */
  async #retireSealed(concurrency: number): Promise<void> {
    const { runtime, health, owner } = this.#parts
    const spare = `${this.#directory}/${SPARE_FILE}`
    const ended = `${this.#directory}/${ENDED_FILE}`
    for (let oldest = this.#generations[0]; oldest?.sealed !== undefined; oldest = this.#generations[0]) {
      await oldest.sealed
      await mapConcurrently([...oldest.sources], concurrency, (source) => source.release())
      health.checkNotFailed()
      const isReused = this.#current !== undefined && !this.#hasSpare && this.#opening === undefined
      const kept = isReused ? spare : this.#generations.length === 1 ? ended : undefined
      await (kept === undefined ? runtime.files.remove(oldest.path) : runtime.files.rename(oldest.path, kept))
      await health.syncDirectory(this.#directory)
      this.#hasSpare ||= isReused
      this.#generations.shift()
      this.#bytes -= oldest.bytes
    }
    if (this.#opening !== undefined) return
    if (this.#generations.length === 0) {
      this.#hasSpare = false
      await allOf([owner.setJournalInUse(false), runtime.files.remove(spare)])
    }
    await runtime.files.remove(ended)
  }
}
