/** Keeps a table up to date: loads the topic, follows it, and loads it again whenever the reader becomes obsolete or fails. */
import type { RecordView } from '../../protocol/records/batch-reader.ts'
import { type ErrorCode, TidemarkError, withOutcome } from '../../protocol/errors.ts'
import { backoffMs, cancelled, untilAborted, waitAtMost } from '../../protocol/retry.ts'
import { observeAbort, unobserveAbort } from '../../runtime/abort.ts'
import type { Admin } from '../admin/admin.ts'
import type { ClusterClient, TopicInfo } from '../cluster-client.ts'
import { summaryOf } from '../reason.ts'
import type { Receipt } from '../types.ts'
import { checkCompacted } from './compacted-topic.ts'
import { GapCheck } from './gaps.ts'
import { LogReader } from './log-reader.ts'
import { type Probe, probeTopic } from './probe.ts'

const RELOAD_BACKOFF_MAX_MS = 10_000
/** The time allowed for a load if `delete.retention.ms` is lower. It doubles with each abandoned load, so that one eventually finishes. */
const LOAD_TIME_MIN_MS = 1000
/** The table reports an error after this many consecutive loads that may have missed a tombstone. */
const OVERTAKEN_LOADS_MAX = 4

/** Errors that another load would only repeat. */
const FINAL_ERRORS: ReadonlySet<ErrorCode> = new Set(['TABLE_TOO_LARGE', 'USAGE'])

/** The receiver of the records. See `TableView`. */
export interface RecordSink {
  startLoad(partitionCount: number): void
  abandonLoad(): void
  finishLoad(): Iterable<void>
  apply(partition: number, record: RecordView): Promise<void> | undefined
  undecodableError(): TidemarkError | undefined
}

export interface FollowerParts {
  readonly client: ClusterClient
  readonly admin: Admin
  readonly topic: string
  readonly sink: RecordSink
  readonly report: (error: TidemarkError) => void
}

/** A write that waits until the table has applied its record. */
interface Waiter {
  readonly topicId: Buffer
  readonly offset: number
  settle(error?: TidemarkError): void
}

export class Follower {
  readonly #parts: FollowerParts
  readonly #stop = new AbortController()
  /** The waiters of each partition, in offset order. */
  readonly #waiters = new Map<number, Set<Waiter>>()
  /** The reader of the visible contents. It is closed during a reload. */
  #reader: LogReader | undefined
  /** The non-retriable error that has interrupted reading. A successful load clears it. */
  #failure: TidemarkError | undefined
  /** Resolves when the next load has succeeded or failed. */
  #nextLoad = Promise.withResolvers<void>()
  #endBackoff: PromiseWithResolvers<void> | undefined
  /** The number of consecutive loads that became obsolete before they finished. */
  #abandonedCount = 0
  /** The number of those that may have missed a tombstone. */
  #overtakenCount = 0
  /** If the topic has grown since the table opened: the ends of its former partitions at the last load. */
  #formerEnds: Probe['ends'] = []

  constructor(parts: FollowerParts) {
    this.#parts = parts
  }

  get isCurrent(): boolean {
    return this.#failure === undefined && this.#reader?.isCurrent === true
  }

  /** The metadata of the topic at the last successful load. */
  get info(): TopicInfo {
    return (this.#reader as LogReader).info
  }

  /** Resolves when the first load has finished, and rejects if it fails. Reading continues until `stop`. */
  start(): Promise<void> {
    const opened = Promise.withResolvers<void>()
    void this.#run(opened)
    return opened.promise
  }

  /** Stops reading for good. Pending and future writes fail with `reason`. */
  stop(reason: TidemarkError): void {
    if (this.#stop.signal.aborted) return
    this.#stop.abort(reason)
    this.#fail(reason)
    this.#endBackoff?.resolve()
    this.#nextLoad.resolve()
  }

  /** If reading is interrupted, tries to resume it at once. Throws if that fails, because a write could not be read back. */
  async checkReadable(signal: AbortSignal | undefined): Promise<void> {
    if (this.#failure !== undefined && !this.#stop.signal.aborted) {
      this.#endBackoff?.resolve()
      await untilAborted(this.#nextLoad.promise, signal)
    }
    if (this.#failure !== undefined) throw withOutcome(this.#failure, 'failed')
  }

  /** Resolves when the table has applied a record that this client has just written. */
  readBack({ partition, offset }: Receipt, signal: AbortSignal | undefined): Promise<void> {
    const problem = `the record was written to ${this.#parts.topic}-${partition} at offset ${offset}, but the table could not read it`
    return this.#untilPassed(partition, Number(offset), problem, signal)
  }

  /** Resolves when the table has applied the records that an open transaction holds back in the partitions from before the topic grew. */
  async readFormerPartitions(signal: AbortSignal | undefined): Promise<void> {
    for (const [partition, { heldBack }] of this.#formerEnds.entries()) {
      if (heldBack === undefined) continue
      const problem = `the key may have an older record in ${this.#parts.topic}-${partition}, but the table could not read it`
      await this.#untilPassed(partition, heldBack.endOffset - 1, problem, signal)
    }
  }

  async #untilPassed(partition: number, offset: number, problem: string, signal: AbortSignal | undefined): Promise<void> {
    const { client, topic } = this.#parts
    // The produce request may have revealed that the topic has grown or was recreated.
    const info = client.lastKnownTopic(topic) ?? this.info
    this.#reader?.checkMetadata(info)
    if (this.#failure !== undefined) throw withOutcome(this.#failure, 'indeterminate')
    if (signal?.aborted) throw cancelled(signal, 'indeterminate')
    if (this.#reader?.hasPassed(partition, offset)) return
    const waiters = this.#waiters.get(partition) ?? new Set()
    const { promise, resolve, reject } = Promise.withResolvers<void>()
    const settle = (error?: TidemarkError): void => {
      waiters.delete(waiter)
      timer.cancel()
      if (signal !== undefined) unobserveAbort(signal, waiter)
      if (error === undefined) resolve()
      else reject(withOutcome(error, 'indeterminate'))
    }
    const waiter = { topicId: info.topicId, offset, settle, onAbort: () => settle(cancelled(signal)) }
    const timer = client.runtime.timers.after(client.requestTimeoutMs, () => {
      settle(new TidemarkError('REQUEST_TIMED_OUT', `${problem} within ${client.requestTimeoutMs} ms; an open transaction may precede it`))
    })
    if (signal !== undefined) observeAbort(signal, waiter)
    this.#waiters.set(partition, waiters.add(waiter))
    return promise
  }

  async #run(opened: PromiseWithResolvers<void>): Promise<void> {
    const { client, sink } = this.#parts
    const { signal } = this.#stop
    for (let attempt = 0; !signal.aborted; attempt++) {
      let reader: LogReader | undefined
      try {
        reader = await this.#newReader()
        // A reload does not wait for transactions, because the contents that it replaces are even older.
        if (await reader.load(this.#reader === undefined)) {
          await this.#onLoaded(reader)
          opened.resolve()
          attempt = 0
          await reader.follow()
        } else this.#abandonedCount++
      } catch (caught) {
        this.#onError(TidemarkError.from(caught))
        this.#notifyLoadEnded()
      } finally {
        reader?.close()
        sink.abandonLoad()
      }
      if (attempt === 0 || signal.aborted) continue
      this.#endBackoff = Promise.withResolvers<void>()
      await waitAtMost(client.runtime.timers, backoffMs(attempt, client.runtime.random, 0, RELOAD_BACKOFF_MAX_MS), this.#endBackoff.promise)
    }
    if (this.#reader === undefined) opened.reject(signal.reason)
  }

  async #newReader(): Promise<LogReader> {
    const { client, admin, topic, sink } = this.#parts
    const { signal } = this.#stop
    const { deleteRetentionMs } = await checkCompacted(admin, topic, signal)
    const loadTimeMaxMs = Math.max(deleteRetentionMs, LOAD_TIME_MIN_MS * 2 ** this.#abandonedCount)
    const probe = await probeTopic(client, topic, signal)
    const gaps = new GapCheck(client, probe, loadTimeMaxMs)
    sink.startLoad(probe.ends.length)
    const reader: LogReader = new LogReader(client, probe, {
      signal,
      gaps,
      retrying: (error) => this.#warnStale(error),
      missedTombstone: (partition) => this.#onMissedTombstone(partition),
      apply: (partition, record) => sink.apply(partition, record),
      advanced: (partition) => {
        if (reader === this.#reader) this.#settleWaiters(reader, partition)
      },
    })
    return reader
  }

  async #onLoaded(reader: LogReader): Promise<void> {
    const { client, topic, sink, report } = this.#parts
    const isSameTopic = this.#reader?.info.topicId.equals(reader.info.topicId) === true
    const formerCount = isSameTopic ? this.info.partitions.length : 0
    const hasGrown = formerCount < reader.info.partitions.length
    this.#formerEnds = reader.initialEnds.slice(0, hasGrown ? formerCount : this.#formerEnds.length)
    this.#reader = reader
    this.#failure = undefined
    this.#abandonedCount = 0
    this.#overtakenCount = 0
    reader.checkMetadata(client.lastKnownTopic(topic) ?? reader.info)
    for (const _ of sink.finishLoad()) {
      if (client.slice.isSpent()) await client.slice.next()
      if (this.#stop.signal.aborted) return
    }
    this.#notifyLoadEnded()
    for (const [partition, waiters] of this.#waiters) {
      for (const waiter of waiters)
        if (!waiter.topicId.equals(reader.info.topicId))
          waiter.settle(new TidemarkError('UNKNOWN_TOPIC_ID', `topic ${topic} was deleted and recreated during the write`))
      this.#settleWaiters(reader, partition)
    }
    // Report in the next turn, so that the application can add its listener after it has opened the table.
    const undecodable = sink.undecodableError()
    if (undecodable !== undefined) client.runtime.timers.nextTurn(() => report(undecodable))
  }

  #onError(error: TidemarkError): void {
    if (this.#stop.signal.aborted) return
    const isOpen = this.#reader !== undefined
    const isRepeated = this.#failure?.code === error.code
    if (!isOpen || FINAL_ERRORS.has(error.code)) this.stop(error)
    else if (error.retriable) return this.#warnStale(error)
    else this.#fail(error)
    if (isOpen && !isRepeated) this.#parts.report(error)
  }

  #onMissedTombstone(partition: number): TidemarkError | undefined {
    this.#overtakenCount++
    if (this.#overtakenCount < OVERTAKEN_LOADS_MAX) return undefined
    const cause = `tombstones of ${this.#parts.topic}-${partition} expire faster than the table loads`
    return new TidemarkError('STALLED', `the table could contain deleted keys, because ${cause}; raise the topic's delete.retention.ms`)
  }

  #warnStale(error: TidemarkError): void {
    const { client, topic } = this.#parts
    client.warnings.warn('TIDEMARK_RETRYING', `table ${topic}`, `cannot read its topic, and keeps trying: ${summaryOf(error)}`)
  }

  #fail(error: TidemarkError): void {
    this.#failure = error
    for (const waiters of this.#waiters.values()) for (const waiter of waiters) waiter.settle(error)
  }

  #notifyLoadEnded(): void {
    this.#nextLoad.resolve()
    this.#nextLoad = Promise.withResolvers<void>()
  }

  #settleWaiters(reader: LogReader, partition: number): void {
    for (const waiter of this.#waiters.get(partition) ?? []) {
      if (!reader.hasPassed(partition, waiter.offset)) return
      waiter.settle()
    }
  }
}
