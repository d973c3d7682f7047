/**
 * The node-wide budget for records that the node has decoded from stored batches (`limits.read_memory`).
 *
 * Each reader tracks its memory in a `ReadLease`. These rules keep the budget from deadlocking or starving a reader:
 *
 * - The first `FREE_BYTES` of an active reader are not charged, so a reader of ordinary records never waits.
 * - Further records are decoded only while at most half of the budget is in use. The other half is reserved for the one record that a
 *   reader needs to make progress. A record larger than the whole budget is admitted when the budget is unused.
 * - A reader waits for memory only while it holds none. Readers wait in arrival order, and get `BUSY` after `WAIT_MS`.
 * - To free memory for a waiting reader, the node first drops cached records. It then disconnects clients that have not read their response
 *   within `STALL_MS`.
 */
import type { DecompressionPacer, ScannerOptions } from '../../protocol/records/record-scanner.ts'
import type { Runtime } from '../../runtime/runtime.ts'
import { Semaphore } from '../../runtime/semaphore.ts'
import { nextTurn } from '../../runtime/turns.ts'
import { ByteBudget } from './backpressure.ts'

const FREE_BYTES = 256 * 1024
const SPARE_SHARE = 0.5
const WAIT_MS = 2000
const STALL_MS = 5000

/** How often a waiting reader looks for memory to reclaim. */
const RECLAIM_MS = 100

/** Cached records that have been unused for this long may be evicted so that another reader can read ahead. */
const CACHE_IDLE_MS = 1000

/**
 * Maximum number of large batches decompressed concurrently. Each needs a decompression window, and a thread of the pool that also serves
 * file I/O.
 */
const DECOMPRESSIONS_MAX = 2

/** Maximum bytes of small batches decompressed per turn of the event loop. One append can wake thousands of readers at once. */
const TURN_BYTES_MAX = 8 * 1024 * 1024

/** Maximum number of concurrent log reads whose batches are held in memory for decoding. */
const LOG_READS_MAX = 16

interface Reclaimable {
  readonly sinceMs: number
  readonly reclaim: () => void
}

export class ReadMemory {
  readonly budget: ByteBudget
  /**
   * Limits concurrent log reads. Hold this semaphore while reading and decoding batches, and never wait for the memory budget while holding
   * it.
   */
  readonly logReads: Semaphore = new Semaphore(LOG_READS_MAX)
  /** The options that every scan of a stored batch on this node must use, so that decompression is limited node-wide. */
  readonly scannerOptions: ScannerOptions
  readonly #runtime: Pick<Runtime, 'clock' | 'timers'>
  readonly #decompressions = new Semaphore(DECOMPRESSIONS_MAX)
  /**
   * Leases whose memory can be reclaimed, oldest first: `#caches` for idle readers' cached records, and `#responses` for unsent responses.
   */
  readonly #caches = new Map<ReadLease, Reclaimable>()
  readonly #responses = new Map<ReadLease, Reclaimable>()
  #waitingCount = 0
  #disconnectedCount = 0

  constructor(maxBytes: number, runtime: Pick<Runtime, 'clock' | 'timers'>) {
    // This budget logs no warnings, because caches fill it in normal operation.
    this.budget = new ByteBudget('bytes of decoded records on this node (limits.read_memory)', maxBytes, runtime.clock)
    this.#runtime = runtime
    this.scannerOptions = { copies: true, throttle: (chunks) => this.#throttle(chunks), pacer: new TurnPacer(runtime.timers) }
  }

  get disconnectedCount(): number {
    return this.#disconnectedCount
  }

  /**
   * Whether the budget has room for `bytes` of optional read-ahead, after evicting idle caches if necessary. False while any reader is
   * waiting for memory.
   */
  hasSpare(bytes = 0): boolean {
    if (this.#waitingCount > 0) return false
    const fits = (): boolean => this.budget.usedBytes + bytes <= this.budget.maxBytes * SPARE_SHARE
    this.#reclaim(this.#caches, CACHE_IDLE_MS, fits)
    return fits()
  }

  /** Tries to make room for `bytes` by evicting caches and then disconnecting stalled clients. Returns whether the bytes now fit. */
  makeRoom(bytes: number): boolean {
    const fits = (): boolean => this.budget.fits(bytes)
    this.#reclaim(this.#caches, 0, fits)
    this.#disconnectedCount += this.#reclaim(this.#responses, STALL_MS, fits)
    return fits()
  }

  /**
   * Waits until `bytes` fit, charges them to the budget, calls `granted` and resolves with true. Resolves with false if `signal` aborts.
   * Rejects with `BUSY` after `WAIT_MS`.
   */
  async wait(bytes: number, granted: () => void, signal: AbortSignal | undefined): Promise<boolean> {
    if (signal?.aborted === true) return false
    const { timers } = this.#runtime
    const { promise, resolve, reject } = Promise.withResolvers<boolean>()
    const leave = this.budget.whenRoom(bytes, () => {
      this.budget.take(bytes)
      granted()
      resolve(true)
    })
    const abort = (): void => {
      leave()
      resolve(false)
    }
    const timeout = timers.after(WAIT_MS, () => {
      leave()
      reject(this.budget.refuse(bytes))
    })
    const reclaiming = timers.every(RECLAIM_MS, () => void this.makeRoom(bytes))
    signal?.addEventListener('abort', abort)
    this.#waitingCount++
    this.makeRoom(bytes)
    try {
      return await promise
    } finally {
      this.#waitingCount--
      signal?.removeEventListener('abort', abort)
      timeout.cancel()
      reclaiming.cancel()
    }
  }

  /**
   * Registers a lease's records as an evictable cache. Returns false if a reader is waiting for memory, or if `moreBytes` do not fit after
   * evicting other caches.
   */
  addCache(lease: ReadLease, moreBytes: number, reclaim: () => void): boolean {
    const fits = (): boolean => this.budget.usedBytes + moreBytes <= this.budget.maxBytes
    this.#reclaim(this.#caches, 0, fits)
    if (this.#waitingCount > 0 || !fits()) return false
    this.#caches.set(lease, { sinceMs: this.#runtime.clock.monotonic(), reclaim })
    return true
  }

  addResponse(lease: ReadLease, reclaim: () => void): void {
    if (!this.#responses.has(lease)) this.#responses.set(lease, { sinceMs: this.#runtime.clock.monotonic(), reclaim })
  }

  /** Unregisters a lease as a cache or an unsent response, so that its memory is no longer reclaimed. */
  remove(lease: ReadLease): void {
    this.#caches.delete(lease)
    this.#responses.delete(lease)
  }

  /**
   * Frees the memory of leases that are at least `ageMs` old, oldest first, until `isEnough` returns true. Returns the number of leases
   * freed.
   */
  #reclaim(leases: Map<ReadLease, Reclaimable>, ageMs: number, isEnough: () => boolean): number {
    let count = 0
    for (const [lease, { sinceMs, reclaim }] of leases) {
      if (isEnough() || this.#runtime.clock.monotonic() - sinceMs < ageMs) break
      lease.resize(0)
      reclaim()
      count++
    }
    return count
  }

  async *#throttle(chunks: AsyncIterable<Buffer> | Iterable<Buffer>): AsyncIterable<Buffer> {
    await this.#decompressions.acquire()
    try {
      for await (const chunk of chunks) {
        yield chunk
        // Yield to other work after each chunk, because snappy and lz4 decompress on the event loop.
        await nextTurn(this.#runtime.timers)
      }
    } finally {
      this.#decompressions.release()
    }
  }
}

class TurnPacer implements DecompressionPacer {
  readonly #timers: Runtime['timers']
  #bytes = 0
  #nextTurn: Promise<void> | undefined

  constructor(timers: Runtime['timers']) {
    this.#timers = timers
  }

  get pause(): Promise<void> | undefined {
    return this.#bytes < TURN_BYTES_MAX ? undefined : this.#nextTurn
  }

  count(bytes: number): void {
    this.#bytes += bytes
    this.#nextTurn ??= new Promise((resolve) => {
      this.#timers.nextTurn(() => {
        this.#bytes = 0
        this.#nextTurn = undefined
        resolve()
      })
    })
  }
}

/** Tracks the memory that one reader holds. The reader must run one read at a time, and must call `resize(0)` when it is done. */
export class ReadLease {
  readonly memory: ReadMemory
  #bytes = 0
  #chargedBytes = 0
  /** The lease size that the reader needs for its next record, if `tryGrow` has refused that size. Otherwise 0. */
  #neededBytes = 0

  constructor(memory: ReadMemory) {
    this.memory = memory
  }

  get bytes(): number {
    return this.#bytes
  }

  /** Whether any of the reader's memory is charged to the node's budget. The first `FREE_BYTES` of an active reader are not. */
  get isCharged(): boolean {
    return this.#chargedBytes > 0
  }

  /**
   * Returns the lease size that the reader can expect to get now: `bytes` if the budget has spare room, and otherwise at most `FREE_BYTES`.
   */
  available(bytes: number): number {
    return this.memory.hasSpare(bytes - this.#bytes) ? bytes : Math.min(bytes, FREE_BYTES)
  }

  /**
   * Grows the lease to `bytes` if the budget has room now, and returns whether it did. Set `isNeeded` if the reader cannot make progress
   * without this memory.
   */
  tryGrow(bytes: number, isNeeded: boolean): boolean {
    const { memory } = this
    const moreBytes = bytes - FREE_BYTES - this.#chargedBytes
    if (moreBytes > 0) {
      if (!(isNeeded ? memory.budget.isOpen && memory.makeRoom(moreBytes) : memory.hasSpare(moreBytes))) {
        if (isNeeded) this.#neededBytes = bytes
        return false
      }
      memory.budget.takeAhead(moreBytes)
      this.#chargedBytes += moreBytes
    }
    this.#bytes = bytes
    return true
  }

  /**
   * Waits for the memory that an earlier `tryGrow` with `isNeeded` was refused. The reader must hold no records, and repeats its read
   * afterwards. Resolves with false if nothing was refused or `signal` aborts. Rejects with `BUSY` if the wait times out.
   */
  async waitForRoom(signal?: AbortSignal): Promise<boolean> {
    const bytes = this.#neededBytes - FREE_BYTES
    this.#neededBytes = 0
    if (bytes <= 0) return false
    this.resize(0)
    return this.memory.wait(bytes, () => void (this.#chargedBytes += bytes), signal)
  }

  /**
   * Sets the lease to the number of bytes that the reader actually holds. This may exceed the budget, because the records are already in
   * memory. Cancels an earlier `cache` or `awaitClient`.
   */
  resize(bytes: number): void {
    this.memory.remove(this)
    this.#bytes = bytes
    this.#charge(Math.max(0, bytes - FREE_BYTES))
  }

  /** Marks the reader as idle and its records as cached. `drop` is called, possibly synchronously, when the cache is evicted. */
  cache(drop: () => void): void {
    this.memory.remove(this)
    if (this.#bytes > 0 && this.memory.addCache(this, this.#bytes - this.#chargedBytes, drop)) this.#charge(this.#bytes)
    else {
      if (this.#bytes > 0) drop()
      this.resize(0)
    }
  }

  /**
   * Marks the records as a response that a client has not read yet. If the client stalls while other readers need the memory, `disconnect`
   * is called.
   */
  awaitClient(disconnect: () => void): void {
    if (this.isCharged) this.memory.addResponse(this, disconnect)
  }

  #charge(bytes: number): void {
    const moreBytes = bytes - this.#chargedBytes
    this.#chargedBytes = bytes
    if (moreBytes > 0) this.memory.budget.take(moreBytes)
    else if (moreBytes < 0) this.memory.budget.release(-moreBytes)
  }
}
