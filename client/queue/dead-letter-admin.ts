/**
 * What a group has given up: lists it, sends it back to its topic, or drops it.
 *
 * The topic of dead letters is a queue itself, of the same group. So each letter is done once, and what is at work is left alone.
 */
import { deadLetterTopic } from '../../protocol/dead-letters.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { JobOrder, JobOutcome, type LeasedJob, type Settlement } from '../../protocol/gen/tidemark/v1/queues.ts'
import { fromRecordMessage } from '../../protocol/record-message.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { askOffsets, LATEST } from '../consumer/positions.ts'
import { StoredMessage } from '../consumer/messages.ts'
import { headersOfReturn, originOf } from '../dead-letter-origin.ts'
import { checkKnown, type KnownOptions } from '../known-options.ts'
import { askLeader, refusalOf } from '../leader-calls.ts'
import { Producer } from '../producer/producer.ts'
import { pause } from '../../protocol/retry.ts'
import type { Message } from '../types.ts'
import type { QueueName } from './types.ts'

/** A record that was given up, and where it comes from. */
export interface DeadLetter extends Message<Buffer, Buffer> {
  readonly origin: { readonly topic: string; readonly partition: number; readonly offset: bigint }
  /** How often it was tried, the last time. */
  readonly attempts: number
  /** The last failure. */
  readonly reason: string
  /** How often it was sent back to its topic before. */
  readonly redriven: number
}

/** Which dead letters. Without any of these, all of them. */
export interface DeadLetterOptions {
  /** Only those whose reason has this text in it. */
  readonly reason?: string
  /** Only those with this key. */
  readonly key?: string | Buffer
  /** Only those that were set aside at this time or later, in milliseconds since 1970. */
  readonly since?: number
  /** At most so many. */
  readonly max?: number
  /** Changes nothing. */
  readonly dryRun?: boolean
  /** At most so many a second. */
  readonly rate?: number
  /** Called for each of them. */
  readonly onLetter?: (letter: DeadLetter) => void | Promise<void>
  readonly signal?: AbortSignal
}

/** What became of the dead letters that were looked at. */
export interface DeadLetterResult {
  /** Listed, sent back or dropped. */
  readonly count: number
  /** Left alone, because they have come back too often. */
  readonly exhausted: number
}

const KNOWN: KnownOptions<DeadLetterOptions> = {
  reason: true,
  key: true,
  since: true,
  max: true,
  dryRun: true,
  rate: true,
  onLetter: true,
  signal: true,
}

/** A letter that has come back so often is left alone: somebody has to look at it. */
const REDRIVEN_MAX = 3
const AT_ONCE = 100
const LEASE_MS = 5 * 60_000
/** Looking at a letter is no attempt. */
const ATTEMPTS_MAX = 1_000_000

type Act = (letter: DeadLetter) => Promise<void>

export class DeadLetterAdmin {
  readonly #client: ClusterClient

  constructor(client: ClusterClient) {
    this.#client = client
  }

  /** Calls `onLetter` for each dead letter, and changes nothing. */
  list(queue: QueueName, options: DeadLetterOptions = {}): Promise<DeadLetterResult> {
    return this.#each(queue, { ...options, dryRun: true }, Number.POSITIVE_INFINITY, async () => {})
  }

  /** Sends dead letters back to their topics. Those that have come back three times are left alone. */
  async redrive(queue: QueueName, options: DeadLetterOptions = {}): Promise<DeadLetterResult> {
    await using producer = new Producer(this.#client)
    return await this.#each(queue, options, REDRIVEN_MAX, async (letter) => {
      const headers = headersOfReturn(StoredMessage.headersOf(letter))
      await producer.send(letter.origin.topic, { key: letter.rawKey, value: letter.raw, headers })
    })
  }

  /** Drops dead letters for good. */
  drop(queue: QueueName, options: DeadLetterOptions = {}): Promise<DeadLetterResult> {
    return this.#each(queue, options, Number.POSITIVE_INFINITY, async () => {})
  }

  /** Looks at every letter that is there now. */
  async #each({ topic, group }: QueueName, options: DeadLetterOptions, redrivenMax: number, act: Act): Promise<DeadLetterResult> {
    checkKnown(options, KNOWN, 'a call for dead letters')
    const name = deadLetterTopic(topic, group)
    const { max = Number.POSITIVE_INFINITY, dryRun = false, onLetter, signal } = options
    const pace = new Pace(this.#client, options.rate, signal)
    const result = { count: 0, exhausted: 0 }
    for (const [partition, end] of (await this.#ends(name, signal)).entries()) {
      const letters = new Letters(this.#client, { topic: name, group, partition, end }, signal)
      try {
        for (let job = await letters.next(); job !== undefined && result.count < max; job = await letters.next()) {
          const letter = letterOf(name, partition, job)
          if (letter === undefined || !isWanted(letter, options)) continue
          if (letter.redriven >= redrivenMax) {
            result.exhausted++
            continue
          }
          result.count++
          await onLetter?.(letter)
          if (dryRun) continue
          await pace.wait()
          await act(letter)
          letters.done(job)
        }
      } finally {
        await letters.close()
      }
    }
    return result
  }

  /** Where each partition of the topic ends. There is no such topic before the first letter. */
  async #ends(topic: string, signal: AbortSignal | undefined): Promise<readonly number[]> {
    try {
      const { partitions } = await this.#client.refresh(topic)
      const places = partitions.map((_, partition) => ({ topic, partition }))
      return (await askOffsets(this.#client, places, LATEST, signal)).map((end = 0) => end)
    } catch (error) {
      if (TidemarkError.is(error) && error.code === 'UNKNOWN_TOPIC') return []
      throw error
    }
  }
}

interface PartitionPlace extends QueueName {
  readonly partition: number
  /** What is there now ends before this offset. */
  readonly end: number
}

/** The letters of a partition, one after the other. What is not done goes back at the end, so that none comes twice. */
class Letters {
  readonly #client: ClusterClient
  readonly #place: PartitionPlace
  readonly #signal: AbortSignal | undefined
  readonly #worker: string
  readonly #seen = new Set<number>()
  readonly #held = new Map<number, Settlement>()
  #done: Settlement[] = []
  #waiting: LeasedJob[] = []

  constructor(client: ClusterClient, place: PartitionPlace, signal: AbortSignal | undefined) {
    this.#client = client
    this.#place = place
    this.#signal = signal
    this.#worker = client.runtime.random.bytes(16).toString('base64url')
  }

  async next(): Promise<LeasedJob | undefined> {
    while (this.#waiting.length === 0) {
      const taken = await this.#work(this.#done.splice(0), AT_ONCE)
      if (taken.length === 0) return undefined
      for (const { offset, attempt } of taken)
        this.#held.set(offset, { offset, attempt, outcome: JobOutcome.RETURN, afterMs: 0, reason: '', start: false, recordGone: false })
      this.#waiting = taken.filter(({ offset }) => offset < this.#place.end && !this.#seen.has(offset))
      for (const { offset } of taken) this.#seen.add(offset)
      // Whatever is behind the end has come since.
      if (taken.some(({ offset }) => offset >= this.#place.end) && this.#waiting.length === 0) return undefined
    }
    return this.#waiting.shift()
  }

  done({ offset, attempt }: LeasedJob): void {
    this.#held.delete(offset)
    this.#done.push({ offset, attempt, outcome: JobOutcome.DONE, afterMs: 0, reason: '', start: false, recordGone: false })
  }

  async close(): Promise<void> {
    const left = [...this.#done, ...this.#held.values()]
    while (left.length > 0) await this.#work(left.splice(0, 1000), 0)
  }

  async #work(settlements: Settlement[], maxJobs: number): Promise<readonly LeasedJob[]> {
    const { topic, group, partition } = this.#place
    const request = {
      correlationId: 0,
      group,
      topic,
      partition,
      worker: this.#worker,
      settlements,
      maxJobs,
      maxBytes: 0,
      leaseMs: LEASE_MS,
      attemptsMax: ATTEMPTS_MAX,
      maxWaitMs: 0,
      order: JobOrder.NONE,
      fromEnd: false,
      retryNow: false,
      reportsStart: false,
    }
    // What is settled has to get through, also after an interrupt.
    const signal = maxJobs === 0 ? undefined : this.#signal
    return askLeader(this.#client, { topic, partition }, { signal }, async (connection, options) => {
      const { error, jobs } = await connection.call('work', request, options)
      if (error !== undefined) throw refusalOf(error)
      return jobs
    })
  }
}

/** Lets so many pass in a second. */
class Pace {
  readonly #client: ClusterClient
  readonly #everyMs: number
  readonly #signal: AbortSignal | undefined
  #nextMs = 0

  constructor(client: ClusterClient, rate: number | undefined, signal: AbortSignal | undefined) {
    if (rate !== undefined && !(rate > 0)) throw new TidemarkError('USAGE', `rate is ${rate}, expected more than 0 a second`)
    this.#client = client
    this.#everyMs = rate === undefined ? 0 : 1000 / rate
    this.#signal = signal
  }

  async wait(): Promise<void> {
    const { clock, timers } = this.#client.runtime
    const nowMs = clock.monotonic()
    const waitMs = this.#nextMs - nowMs
    this.#nextMs = Math.max(nowMs, this.#nextMs) + this.#everyMs
    if (waitMs > 0) await pause(waitMs, timers, this.#signal)
  }
}

function letterOf(topic: string, partition: number, { offset, record }: LeasedJob): DeadLetter | undefined {
  const view = { offset, ...fromRecordMessage(record) }
  const origin = originOf(view.headers)
  if (origin === undefined) return undefined
  return Object.assign(new StoredMessage<Buffer, Buffer>(topic, partition, view, view.key, view.value), {
    origin: { topic: origin.topic, partition: origin.partition, offset: BigInt(origin.offset) },
    attempts: origin.attempts,
    reason: origin.reason,
    redriven: origin.count - 1,
  })
}

function isWanted(letter: DeadLetter, { reason, key, since }: DeadLetterOptions): boolean {
  if (reason !== undefined && !letter.reason.includes(reason)) return false
  if (key !== undefined && letter.rawKey?.equals(Buffer.from(key)) !== true) return false
  return since === undefined || letter.timestamp >= since
}
