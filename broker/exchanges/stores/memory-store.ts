/** A temporary queue, in the memory of its home node. It has leases like a durable queue, because a consumer can be on another node. */
import TinyQueue from 'tinyqueue'
import type { MessageSettlement, MessageWork } from '../../../protocol/gen/tidemark/v1/exchange_nodes.ts'
import type { Timer } from '../../../runtime/runtime.ts'
import { ConsumerShares, type Poll } from '../../queues/consumer-shares.ts'
import { checkNotFenced, consumerCountOf } from '../../queues/exchange-workers.ts'
import type { QueueOptions } from '../arguments.ts'
import { type ExchangeDeps, messageBytesMax, type Usage } from '../services.ts'
import { priorityIn } from './message-records.ts'
import {
  type AppendResult,
  type DeadMessage,
  deadLetterHolderOf,
  type HomeStore,
  LEASE_MS,
  type LeasedMessage,
  memoryOf,
  type QueuedMessage,
  STUCK_MS,
  WORK_BYTES_MAX,
} from './store.ts'

const FULL_WARNING_MS = 60_000
/** Timers cannot wait for months. */
const TIMER_MAX_MS = 86_400_000

interface Entry extends LeasedMessage {
  /** The place in the queue, which starts as the offset. */
  readonly order: number
  readonly priority: number
}

interface PendingPoll extends Poll {
  /** True if the request has settlements, so that it does not wait for messages. */
  readonly isSettling: boolean
  /** Responds with at most that many messages. */
  end(max: number): void
}

interface Lease {
  readonly entry: Entry
  readonly worker: string
  untilMs: number
}

export class MemoryStore implements HomeStore {
  readonly #broker: ExchangeDeps
  readonly #usage: Usage
  readonly #options: QueueOptions
  readonly #signal: AbortSignal
  readonly #ready = new TinyQueue<Entry>([], (a, b) => b.priority - a.priority || a.order - b.order)
  readonly #leases = new Map<number, Lease>()
  /** The messages that wait for their dead letters. */
  readonly #dead = new Map<number, DeadMessage>()
  readonly #delays = new Set<Timer>()
  /** By worker, oldest first. */
  readonly #polls = new Map<string, PendingPoll>()
  readonly #shares: ConsumerShares
  #isOffering = false
  /** The last append of each other node, for its retries. */
  readonly #appends = new Map<number, { readonly appendId: string; readonly count: number }>()
  #nextOffset = 0
  #bytes = 0
  #fullAtMs = Number.NEGATIVE_INFINITY
  /** When the queue's own messages first kept another one out. Reset whenever a message leaves. */
  #blockingSinceMs: number | undefined

  constructor(broker: ExchangeDeps, usage: Usage, resource: string, options: QueueOptions, signal: AbortSignal) {
    this.#broker = broker
    this.#usage = usage
    this.#options = options
    this.#signal = signal
    this.#shares = new ConsumerShares(broker.runtime, (worker) => consumerCountOf(broker.view.image, resource, worker))
    signal.addEventListener('abort', () => {
      for (const timer of this.#delays) timer.cancel()
      this.#leases.clear()
      this.#dead.clear()
      void this.purge()
      this.#charge(-this.#bytes)
      for (const poll of this.#polls.values()) poll.end(0)
    })
  }

  get isDrained(): boolean {
    return this.#bytes === 0
  }

  get counts(): { readonly ready: number; readonly unacknowledged: number } {
    return { ready: this.#ready.length, unacknowledged: this.#leases.size + this.#dead.size }
  }

  get wasRecentlyFull(): boolean {
    return this.#nowMs - this.#fullAtMs < FULL_WARNING_MS
  }

  /** Whether the queue has kept messages out for `STUCK_MS`, without any of its own being acknowledged. */
  get isStuck(): boolean {
    return this.#blockingSinceMs !== undefined && this.#fullAtMs - this.#blockingSinceMs >= STUCK_MS
  }

  async append(messages: readonly QueuedMessage[]): Promise<AppendResult[]> {
    const count = this.#store(messages)
    return messages.map((_, at) => (at < count ? 'stored' : 'full'))
  }

  /** Returns the number of stored messages. */
  appendOnce(nodeId: number, appendId: string, messages: readonly QueuedMessage[]): number {
    const last = this.#appends.get(nodeId)
    const count = last?.appendId === appendId ? last.count : this.#store(messages)
    this.#appends.set(nodeId, { appendId, count })
    return count
  }

  async work({ worker, settlements, max, waitMs, endsPoll, retires, received }: MessageWork): Promise<LeasedMessage[]> {
    if (endsPoll) this.#polls.get(worker)?.end(0)
    for (const settlement of settlements) this.#settle(worker, settlement)
    if (retires) {
      const kept = new Set(received)
      this.#endLeases('release', (lease) => lease.worker === worker && !kept.has(lease.entry.offset))
    }
    if (max === 0) return []
    this.#shares.arrived(worker)
    return waitMs > 0 ? this.#poll({ worker, max }, waitMs, settlements.length > 0) : this.#lease(worker, max)
  }

  async purge(): Promise<void> {
    while (this.#ready.length > 0) for (const { message } of this.#pop(this.#ready.length)) this.#charge(-memoryOf(message))
  }

  async countReady(): Promise<number> {
    return this.#ready.length
  }

  async countHeld(): Promise<number> {
    return this.counts.unacknowledged
  }

  async peek(max: number): Promise<LeasedMessage[]> {
    const entries = this.#pop(max)
    for (const entry of entries) this.#ready.push(entry)
    return entries
  }

  async peekDead(fromOffset: number, max: number): Promise<DeadMessage[]> {
    const later = this.#dead.values().filter(({ offset }) => offset >= fromOffset)
    return [...later].sort((a, b) => a.offset - b.offset).slice(0, max)
  }

  async recover(isGone: (worker: string) => boolean): Promise<void> {
    this.#endLeases('requeue', ({ worker }) => isGone(worker))
  }

  expireLeases(): void {
    const nowMs = this.#nowMs
    this.#endLeases('requeue', ({ untilMs }) => untilMs <= nowMs)
  }

  #store(messages: readonly QueuedMessage[]): number {
    this.#signal.throwIfAborted()
    for (const [at, message] of messages.entries()) {
      // A queue may use only as much as remains free, so that one without a consumer leaves room for the others.
      const freeBytes = messageBytesMax(this.#broker) - this.#usage.temporaryBytes
      if (this.#bytes + memoryOf(message) > freeBytes) {
        this.#fullAtMs = this.#nowMs
        const wouldFitIfEmpty = memoryOf(message) <= freeBytes + this.#bytes
        if (wouldFitIfEmpty && this.#ready.length + this.#leases.size > 0) this.#blockingSinceMs ??= this.#fullAtMs
        return at
      }
      this.#charge(memoryOf(message))
      const copy = detached(message)
      const priority = priorityIn(this.#options, message)
      const enqueue = (): void => {
        const offset = this.#nextOffset++
        this.#push({ offset, order: offset, priority, attempt: 0, enqueuedMs: this.#broker.time.now(), message: copy })
      }
      if (message.delayMs > 0) this.#after(message.delayMs, enqueue)
      else enqueue()
    }
    return messages.length
  }

  #poll(poll: Poll, waitMs: number, isSettling: boolean): Promise<LeasedMessage[]> {
    const { promise, resolve } = Promise.withResolvers<LeasedMessage[]>()
    const respond = (max: number): LeasedMessage[] => {
      const leased = max > 0 ? this.#lease(poll.worker, max) : []
      this.#shares.answered(poll, leased.length)
      return leased
    }
    const end = (max: number): void => {
      timer.cancel()
      this.#polls.delete(poll.worker)
      resolve(Promise.try(respond, max))
    }
    const timer = this.#broker.runtime.timers.after(waitMs, () => end(0))
    this.#polls.get(poll.worker)?.end(0)
    this.#polls.set(poll.worker, { ...poll, isSettling, end })
    void this.#offer()
    return promise
  }

  /** Divides the ready messages among the polls. */
  async #offer(): Promise<void> {
    if (this.#isOffering) return
    this.#isOffering = true
    // The messages of one append are divided together.
    await Promise.resolve()
    while (this.#ready.length > 0 && this.#polls.size > 0) {
      const polls = [...this.#polls.values()]
      const gathering = this.#shares.gather(() => polls, this.#ready.length)
      if (gathering !== undefined) await gathering
      else
        for (const [at, share] of this.#shares.divide(polls, this.#ready.length).entries())
          if (this.#ready.length > 0) polls[at]?.end(share)
    }
    for (const poll of this.#polls.values()) if (poll.isSettling) poll.end(0)
    this.#isOffering = false
  }

  #lease(worker: string, max: number): LeasedMessage[] {
    checkNotFenced(this.#broker.view.image, worker)
    const leased = this.#pop(max).map((entry) => ({ ...entry, attempt: entry.attempt + 1 }))
    const untilMs = this.#nowMs + LEASE_MS
    for (const entry of leased) this.#leases.set(entry.offset, { entry, worker, untilMs })
    return leased
  }

  #settle(worker: string, settlement: MessageSettlement): void {
    const { offset, attempt, action } = settlement
    const dead = this.#dead.get(offset)
    if (dead?.worker === worker) {
      this.#dead.delete(offset)
      return this.#charge(-memoryOf(dead.message))
    }
    const lease = this.#leases.get(offset)
    if (lease?.worker !== worker || lease.entry.attempt !== attempt) return
    if (action === 'extend') {
      lease.untilMs = this.#nowMs + LEASE_MS
      return
    }
    const { entry } = lease
    this.#leases.delete(offset)
    if (action === 'ack') this.#charge(-memoryOf(entry.message))
    else if (action === 'defer') this.#dead.set(offset, { ...entry, worker: deadLetterHolderOf(settlement) })
    else if (action === 'requeue-at-back') this.#push({ ...entry, order: this.#nextOffset++ })
    else this.#push(action === 'release' ? { ...entry, attempt: attempt - 1 } : entry)
  }

  #endLeases(action: 'requeue' | 'release', isEnded: (lease: Lease) => boolean): void {
    for (const lease of this.#leases.values()) if (isEnded(lease)) this.#settle(lease.worker, { ...lease.entry, action })
  }

  #push(entry: Entry): void {
    this.#ready.push(entry)
    if (this.#polls.size > 0 && !this.#isOffering) void this.#offer()
  }

  #pop(max: number): Entry[] {
    const entries: Entry[] = []
    for (let bytes = 0; entries.length < max && bytes < WORK_BYTES_MAX && this.#ready.length > 0;) {
      const entry = this.#ready.pop() as Entry
      bytes += memoryOf(entry.message)
      entries.push(entry)
    }
    return entries
  }

  #after(delayMs: number, run: () => void): void {
    const timer = this.#broker.runtime.timers.after(Math.min(delayMs, TIMER_MAX_MS), () => {
      this.#delays.delete(timer)
      if (delayMs > TIMER_MAX_MS) this.#after(delayMs - TIMER_MAX_MS, run)
      else run()
    })
    this.#delays.add(timer)
  }

  #charge(bytes: number): void {
    if (bytes < 0) this.#blockingSinceMs = undefined
    this.#bytes += bytes
    this.#usage.temporaryBytes += bytes
  }

  get #nowMs(): number {
    return this.#broker.runtime.clock.monotonic()
  }
}

/** Copies the buffers, which would otherwise keep a whole network read in memory. */
function detached(message: QueuedMessage): QueuedMessage {
  const { properties, body } = message
  const bytes = Buffer.allocUnsafeSlow(properties.length + body.length)
  body.copy(bytes, properties.copy(bytes))
  return { ...message, properties: bytes.subarray(0, properties.length), body: bytes.subarray(properties.length) }
}
