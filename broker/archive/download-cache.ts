/**
 * The node's cache of downloads for readers. Its limit includes the downloads in progress.
 *
 * A download continues when its reader has given up, so a slow store still makes progress. An entry that is about to be read is held for a
 * moment, and other downloads wait for its memory. Without that, many readers would evict each other's chunks before using them.
 *
 * A slow consumer returns long after that moment. Entries that were downloaded ahead of it therefore count as *unread* until `release`.
 * They are evicted last, and their total size stops further downloads ahead.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import type { Runtime, Timer } from '../../runtime/runtime.ts'

/** Readers get a retriable error if a download takes longer. It is below the time that clients wait beyond a long poll. */
const WAIT_MS = 3000

/** How long a failure is returned to further readers, which bounds the requests to a failing store. */
const FAILURE_MS = 1000

const HOLD_MS = 1000

/** Fetches stop downloading ahead when this share of the memory is unread. The rest serves readers that have nothing else to read. */
const UNREAD_SHARE_MAX = 0.75

/** An unread entry is abandoned if it is not requested for this long, or while this multiple of the cache's size is downloaded. */
const ABANDONED_MS = 300_000
const ABANDONED_TURNOVERS = 2

/** The interval at which waiting downloads check for memory whose hold has expired. */
const RETRY_MS = 100

/** The store counts as failing for this long after a download has failed or timed out. */
const FAILING_MS = 10_000

/** The least that an entry is charged, which bounds the number of entries. */
const ENTRY_BYTES_MIN = 16 * 1024

export interface Download<Value> {
  readonly key: string
  readonly bytes: number
  load(): Promise<Value>
}

interface Entry {
  readonly download: Download<unknown>
  readonly bytes: number
  state: 'waiting' | 'loading' | 'loaded' | 'failed'
  result: Promise<unknown>
  value: unknown
  /** Settles the promise that readers have received so far. */
  readonly settle: Pick<PromiseWithResolvers<unknown>, 'resolve' | 'reject'>
  timer: Timer
  heldUntilMs: number
}

export class DownloadCache {
  readonly #runtime: Pick<Runtime, 'clock' | 'timers'>
  readonly #maxBytes: number
  /** Least recently used first. */
  readonly #entries = new Map<string, Entry>()
  readonly #waiting = new Set<Entry>()
  /** The time and the value of `#startedBytes` at which each unread entry is abandoned, earliest first. */
  readonly #unread = new Map<Entry, { readonly untilMs: number; readonly untilBytes: number }>()
  #unreadBytes = 0
  /** The total size of all downloads so far. */
  #startedBytes = 0
  #bytes = 0
  #retry: Timer | undefined
  #failedMs = Number.NEGATIVE_INFINITY
  #closed: TidemarkError | undefined

  constructor(runtime: Pick<Runtime, 'clock' | 'timers'>, maxBytes: number) {
    this.#runtime = runtime
    this.#maxBytes = maxBytes
  }

  /** Exceeds the limit only for a single download that is larger than the whole cache. */
  get bytes(): number {
    return this.#bytes
  }

  get isFailing(): boolean {
    return this.#runtime.clock.monotonic() - this.#failedMs < FAILING_MS
  }

  /** Whether a reader that has other records to read may start another download. */
  hasSpareRoom(): boolean {
    this.#expireUnread()
    return this.#unreadBytes < this.#maxBytes * UNREAD_SHARE_MAX
  }

  /** Whether the download is cached, in progress or has just failed. */
  has(key: string): boolean {
    return this.#entries.has(key)
  }

  /** Notes that a reader will return for the entry. */
  markUnread(key: string): void {
    const entry = this.#entries.get(key)
    if (entry === undefined || entry.state === 'failed') return
    this.#clearUnread(entry)
    this.#unreadBytes += entry.bytes
    const untilMs = this.#runtime.clock.monotonic() + ABANDONED_MS
    this.#unread.set(entry, { untilMs, untilBytes: this.#startedBytes + ABANDONED_TURNOVERS * this.#maxBytes })
  }

  /** Returns the cached value or downloads it. The entry is then held until `release`, or for a second. */
  get<Value>(download: Download<Value>): Promise<Value> {
    if (this.#closed !== undefined) return Promise.reject(this.#closed)
    const entry = this.#entries.get(download.key) ?? this.#add(download)
    this.#touch(entry)
    return entry.result as Promise<Value>
  }

  /** Like `get`, but returns undefined instead of waiting. */
  peek<Value>({ key }: Download<Value>): Value | undefined {
    const entry = this.#entries.get(key)
    if (entry?.state !== 'loaded') return undefined
    this.#touch(entry)
    return entry.value as Value
  }

  /** Starts a download that no reader waits for yet. Returns false if half of the memory is already downloading, held or unread. */
  prefetch(download: Download<unknown>): boolean {
    if (!this.#entries.has(download.key)) {
      this.#expireUnread()
      const nowMs = this.#runtime.clock.monotonic()
      let bytes = download.bytes
      for (const entry of this.#entries.values())
        if (this.#unread.has(entry) || (entry.state !== 'failed' && !isEvictable(entry, nowMs))) bytes += entry.bytes
      if (this.#closed !== undefined || bytes > this.#maxBytes / 2) return false
      this.#add(download)
    }
    this.markUnread(download.key)
    return true
  }

  /** Allows the entry to be evicted. */
  release(key: string): void {
    const entry = this.#entries.get(key)
    if (entry !== undefined) {
      entry.heldUntilMs = 0
      this.#clearUnread(entry)
    }
    this.#startWaiting()
  }

  close(reason: TidemarkError): void {
    this.#closed = reason
    this.#retry?.cancel()
    for (const { timer, settle } of this.#entries.values()) {
      timer.cancel()
      settle.reject(reason)
    }
    this.#entries.clear()
    this.#waiting.clear()
    for (const entry of this.#unread.keys()) this.#clearUnread(entry)
  }

  #clearUnread(entry: Entry): void {
    if (this.#unread.delete(entry)) this.#unreadBytes -= entry.bytes
  }

  #expireUnread(): void {
    const nowMs = this.#runtime.clock.monotonic()
    for (const [entry, { untilMs, untilBytes }] of this.#unread) {
      if (nowMs < untilMs && this.#startedBytes < untilBytes) return
      this.#clearUnread(entry)
    }
  }

  #touch(entry: Entry): void {
    this.#entries.delete(entry.download.key)
    this.#entries.set(entry.download.key, entry)
    entry.heldUntilMs = this.#runtime.clock.monotonic() + HOLD_MS
  }

  #add(download: Download<unknown>): Entry {
    const { promise: result, ...settle } = Promise.withResolvers<unknown>()
    // No reader may be waiting when it rejects.
    result.catch(() => {})
    const timer = this.#runtime.timers.after(WAIT_MS, () => this.#timedOut(entry))
    const bytes = Math.max(download.bytes, ENTRY_BYTES_MIN)
    const entry: Entry = { download, bytes, state: 'waiting', result, value: undefined, settle, timer, heldUntilMs: 0 }
    this.#entries.set(download.key, entry)
    this.#waiting.add(entry)
    this.#startWaiting()
    return entry
  }

  #startWaiting(): void {
    for (const entry of this.#waiting) {
      if (!this.#makeRoom(entry.bytes)) break
      this.#waiting.delete(entry)
      void this.#load(entry)
    }
    if (this.#waiting.size === 0 || this.#retry !== undefined) return
    this.#retry = this.#runtime.timers.after(RETRY_MS, () => {
      this.#retry = undefined
      this.#startWaiting()
    })
  }

  #makeRoom(bytes: number): boolean {
    const nowMs = this.#runtime.clock.monotonic()
    this.#expireUnread()
    for (const isUnread of [false, true])
      for (const [key, entry] of this.#entries) {
        if (this.#bytes + bytes <= this.#maxBytes) return true
        if (!isEvictable(entry, nowMs) || this.#unread.has(entry) !== isUnread) continue
        this.#clearUnread(entry)
        this.#entries.delete(key)
        this.#bytes -= entry.bytes
      }
    return this.#bytes === 0 || this.#bytes + bytes <= this.#maxBytes
  }

  async #load(entry: Entry): Promise<void> {
    entry.state = 'loading'
    this.#bytes += entry.bytes
    this.#startedBytes += entry.bytes
    try {
      entry.value = await entry.download.load()
      entry.timer.cancel()
      entry.state = 'loaded'
      entry.heldUntilMs = this.#runtime.clock.monotonic() + HOLD_MS
      entry.result = Promise.resolve(entry.value)
      entry.settle.resolve(entry.value)
    } catch (caught) {
      const error = TidemarkError.from(caught)
      this.#bytes -= entry.bytes
      if (error.code !== 'ARCHIVE_CORRUPT') this.#failedMs = this.#runtime.clock.monotonic()
      this.#fail(entry, error)
    }
    this.#startWaiting()
  }

  #timedOut(entry: Entry): void {
    this.#failedMs = this.#runtime.clock.monotonic()
    const isWaiting = this.#waiting.delete(entry)
    const problem = isWaiting
      ? 'the archive cache (limits.archive_cache) is full of other downloads'
      : `the object store has not returned ${entry.download.key} within ${WAIT_MS / 1000} s`
    const error = new TidemarkError('ARCHIVE_UNAVAILABLE', problem, { retryAfterMs: 500, outcome: 'failed' })
    if (isWaiting) this.#fail(entry, error)
    else entry.settle.reject(error)
  }

  #fail(entry: Entry, error: TidemarkError): void {
    entry.timer.cancel()
    entry.state = 'failed'
    this.#clearUnread(entry)
    entry.settle.reject(error)
    if (this.#closed !== undefined) return
    entry.result = Promise.reject(error)
    entry.result.catch(() => {})
    entry.timer = this.#runtime.timers.after(FAILURE_MS, () => this.#entries.delete(entry.download.key))
  }
}

function isEvictable({ state, heldUntilMs }: Entry, nowMs: number): boolean {
  return state === 'loaded' && heldUntilMs <= nowMs
}
