/** Reads a topic's partitions from their leaders as one sequence of records, for clients that do no routing of their own. */
import type { TopicMetadata } from '../../controller/metadata/image.ts'
import { splitBatches } from '../../protocol/records/batch-reader.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { sleep } from '../../protocol/retry.ts'
import { linkAbort } from '../../runtime/abort.ts'
import type { Timer } from '../../runtime/runtime.ts'
import type { RequestContext } from '../access/request-context.ts'
import { ReadLease } from '../limits/read-memory.ts'
import { ResponseShare } from '../limits/response-memory.ts'
import type { NodeServices } from '../membership/services.ts'
import { currentTopic } from './current-topic.ts'
import type { FetchDeps } from './operations/fetch.ts'
import { type FetchRequest, type FetchResponse, type FetchResult, fetch, fetchPartition, type Isolation } from './operations/fetch.ts'
import { type ReadRecord, RecordMerge } from './record-merge.ts'
import type { Router } from './router.ts'
import { LONG_POLL_GRACE_MS } from './router.ts'
import { fetchVerified } from './verified-fetch.ts'

export type TopicReaderDeps = Pick<NodeServices, 'readMemory' | 'responseMemory' | 'view'> & FetchDeps & { readonly router: Router }

/**
 * Maximum number of partitions per reader. The cursor that HTTP clients receive lists the offset of every partition, and an event stream
 * repeats it with every event.
 */
const PARTITIONS_MAX = 100

/** Bounds on the fetch size per leader, which is estimated from the number of records requested. A single batch may be larger. */
const STEP_BYTES_MAX = 1024 * 1024
const STEP_BYTES_MIN = 16 * 1024
const RECORD_BYTES = 256

/** After one leader has returned records, how long to wait for the others. */
const STRAGGLER_MS = 1000

/** Backoff after a partition has returned a retriable error. */
const BACKOFF_MS = 100

/** The next offset to read, by partition. */
export type Positions = ReadonlyMap<number, number>

export interface ReadStart {
  readonly topic: TopicMetadata
  readonly positions: Positions
  /** If true, partitions missing from `positions`, including those added later, are read from offset 0. */
  readonly followsGrowth: boolean
  /** If true, also reads the records of open and aborted transactions. */
  readonly isUncommitted: boolean
}

export class TopicReader {
  /** The read memory that this reader's decoded records are charged to. */
  readonly lease: ReadLease
  readonly #context: RequestContext
  readonly #broker: TopicReaderDeps
  readonly #topic: TopicMetadata
  readonly #followsGrowth: boolean
  readonly #isolation: Isolation
  readonly #positions: Map<number, number>
  /** The end of each partition's readable range, as of its last successful fetch. */
  readonly #endOffsets = new Map<number, number>()
  readonly #memory: ResponseShare
  #heldBytes = 0
  /** Fetched records that were not returned yet. */
  readonly #ahead: RecordMerge

  /**
   * Creates a reader that starts at `positions`. Set `readsAhead` if `next` will be called repeatedly, so that it decodes records in
   * advance. Throws `INVALID_REQUEST` for too many partitions.
   */
  constructor(context: RequestContext, broker: TopicReaderDeps, start: ReadStart, readsAhead: boolean) {
    const { topic, positions, followsGrowth, isUncommitted } = start
    this.#context = context
    this.#broker = broker
    this.#topic = topic
    this.#followsGrowth = followsGrowth
    this.#isolation = isUncommitted ? 'uncommitted' : 'committed'
    this.#positions = new Map(positions)
    this.#memory = new ResponseShare(broker.responseMemory, broker.config.limits.fetchBytesMax)
    this.lease = new ReadLease(broker.readMemory)
    this.#ahead = new RecordMerge(this.lease, readsAhead, (partition, offset) => this.#positions.set(partition, offset))
    this.#followTopic()
  }

  get positions(): Positions {
    return this.#positions
  }

  /** Whether the last fetches have shown records beyond `positions`. */
  get hasBacklog(): boolean {
    return this.#positions.entries().some(([partition, offset]) => offset < (this.#endOffsets.get(partition) ?? 0))
  }

  /** Whether every partition was read to its end. False while a leader has not responded. */
  get isAtEnd(): boolean {
    return this.#endOffsets.size === this.#positions.size && !this.hasBacklog
  }

  /**
   * Returns up to `max` records, ordered by offset within a partition and by timestamp across partitions. Waits up to `maxWaitMs` for the
   * first record, or longer during a failover or while waiting for memory. The records are charged to `lease` until the next call or
   * `close`.
   */
  async next(max: number, maxWaitMs: number): Promise<ReadRecord[]> {
    const { runtime, router } = this.#broker
    const { signal } = this.#context
    const stepBytes = this.hasBacklog ? STEP_BYTES_MAX : Math.max(STEP_BYTES_MIN, Math.min(max * RECORD_BYTES, STEP_BYTES_MAX))
    const startedMs = runtime.clock.monotonic()
    /** True if the last fetch found nothing to read, so the next one is a long poll. */
    let isIdle = false
    let wasIdle = false
    this.#ahead.trim()
    while (this.#ahead.isEmpty && !signal.aborted) {
      this.close()
      this.#followTopic()
      const results = await this.#fetch(stepBytes, isIdle ? Math.ceil(Math.max(0, startedMs + maxWaitMs - runtime.clock.monotonic())) : 0)
      const error = firstError(results)
      if (error?.retriable === false) throw error
      for (const result of results) if (result.error === undefined) this.#endOffsets.set(result.partition, result.highWatermark)
      const fetched = results
        .filter(({ batches }) => batches.length > 0)
        .map(({ partition, batches }) => ({ partition, from: this.#offsetOf(partition), batches: batches.flatMap(splitBatches) }))
      await this.#ahead.load(fetched, max)
      // If batches arrived, skip the wait below. Even if they have no records, as after compaction or an abort, they have advanced the
      // read positions.
      if (fetched.length > 0) continue
      const waitedMs = runtime.clock.monotonic() - startedMs
      isIdle = error === undefined
      wasIdle ||= isIdle
      if (waitedMs >= maxWaitMs && wasIdle) {
        this.#checkQuota(results)
        break
      }
      if (error === undefined) continue
      if (waitedMs >= Math.max(maxWaitMs, router.failoverMs)) throw error
      await sleep(BACKOFF_MS, runtime.timers, signal).catch(() => {})
    }
    const records = await this.#ahead.take(max, signal)
    // Authorize again: the permission may have been revoked since these records were prefetched.
    this.#context.access.check('read', 'topic', this.#topic.name)
    return records
  }

  close(): void {
    this.#ahead.clear()
    this.#memory.release(this.#heldBytes)
    this.#heldBytes = 0
  }

  /** Starts reading partitions that were added to the topic. */
  #followTopic(): void {
    const { partitions } = currentTopic(this.#broker.view.image, this.#topic)
    const count = this.#followsGrowth ? partitions.length : this.#positions.size
    if (count > PARTITIONS_MAX)
      throw new TidemarkError(
        'INVALID_REQUEST',
        `cannot read ${count} partitions in one request, the maximum is ${PARTITIONS_MAX}: select some with partition=0,1`,
        { outcome: 'failed' },
      )
    if (count > this.#positions.size) for (const partition of partitions.keys()) this.#positions.set(partition, this.#offsetOf(partition))
  }

  #offsetOf(partition: number): number {
    return this.#positions.get(partition) ?? 0
  }

  /**
   * Throws `BUSY` if a caller with a consume quota got no batches although records remain. A leader returns no batches to a throttled
   * caller, which could be mistaken for the end of the partition.
   */
  #checkQuota(results: readonly FetchResult[]): void {
    const hasQuota = Number.isFinite(this.#broker.quotas.readableBytes(this.#context))
    if (hasQuota && results.some(({ partition, highWatermark }) => this.#offsetOf(partition) < highWatermark))
      throw new TidemarkError('BUSY', `${this.#context.access.principal} has exceeded its consume quota`, { retryAfterMs: 1000 })
  }

  /** Fetches from all leaders in parallel. A long poll ends at the first batch, error or change of the topic's metadata. */
  async #fetch(stepBytes: number, maxWaitMs: number): Promise<FetchResult[]> {
    const { router, view, runtime } = this.#broker
    const { name } = this.#topic
    const round = linkAbort(this.#context.signal)
    const unsubscribe = view.subscribe((_, { changedTopics, removedTopics }) => {
      if (maxWaitMs > 0 && [...changedTopics, ...removedTopics].some((topic) => topic.name === name)) round.abort()
    })
    let stragglers: Timer | undefined
    const byLeader = router.byLeader([...this.#positions].map(([partition, offset]) => fetchPartition(name, partition, offset)))
    const results = await Promise.all(
      [...byLeader].map(async ([leader, entries]) => {
        const maxBytes = Math.max(STEP_BYTES_MIN, Math.floor(stepBytes / entries.length))
        const partitions = entries.map((entry) => ({ ...entry, maxBytes }))
        const request = { isolation: this.#isolation, maxWaitMs, minBytes: 1, maxBytes: stepBytes, partitions }
        const own = await this.#fetchFrom(leader, request, round.signal)
        const hasBatches = own.some(({ batches }) => batches.length > 0)
        if (maxWaitMs > 0 && (hasBatches || firstError(own) !== undefined)) round.abort()
        else if (hasBatches) stragglers ??= runtime.timers.after(STRAGGLER_MS, round.abort)
        return own
      }),
    )
    stragglers?.cancel()
    unsubscribe()
    round.release()
    return results.flat()
  }

  /** Fetches from one leader. Never rejects: errors are returned in the results. Returns no results if `signal` aborts the fetch. */
  async #fetchFrom(leader: number, request: FetchRequest, signal: AbortSignal): Promise<readonly FetchResult[]> {
    const { router } = this.#broker
    const { access, clientId } = this.#context
    try {
      const results = await router.toNode({ access, clientId, signal }, leader, {
        kind: 'read',
        permissions: [['read', 'topic', this.#topic.name]],
        partitions: request.partitions,
        timeoutMs: request.maxWaitMs + LONG_POLL_GRACE_MS,
        local: () => fetchVerified({ fetch: (one) => this.#fetchLocally(one, signal) }, request),
        remote: async (node) => this.#hold(await fetchVerified(node, request)),
      })
      return results.map((result) => ({ ...result, error: result.error && router.explain(result, result.error) }))
    } catch (error) {
      return signal.aborted ? [] : request.partitions.map(({ topic, partition }) => failed(topic, partition, TidemarkError.from(error)))
    }
  }

  #fetchLocally(request: FetchRequest, signal: AbortSignal): Promise<readonly FetchResult[]> {
    return new Promise((resolve) => {
      const abort = (): void => {
        pending.cancel()
        resolve([])
      }
      const done = ({ results, bytes }: FetchResponse): void => {
        signal.removeEventListener('abort', abort)
        this.#heldBytes += bytes
        resolve(results)
      }
      const pending = fetch(this.#context, this.#broker, this.#memory, request, done)
      if (signal.aborted) abort()
      signal.addEventListener('abort', abort, { once: true })
    })
  }

  /** Charges batches from another node to this node's response memory. */
  #hold(results: readonly FetchResult[]): readonly FetchResult[] {
    const bytes = results.reduce((sum, { batches }) => sum + batches.reduce((all, { length }) => all + length, 0), 0)
    this.#memory.take(bytes)
    this.#heldBytes += bytes
    return results
  }
}

function failed(topic: string, partition: number, error: TidemarkError): FetchResult {
  return { topic, partition, error, highWatermark: 0, logStartOffset: 0, batches: [] }
}

/** Returns the first non-retriable error in the results, or else the first error of any kind. */
function firstError(results: readonly FetchResult[]): TidemarkError | undefined {
  const errors = results.flatMap(({ error }) => error ?? [])
  return errors.find(({ retriable }) => !retriable) ?? errors[0]
}
