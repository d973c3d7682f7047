/**
 * Taking records of several partitions as jobs of a queue, and settling them, in one request. The answer has whole batches of the log, and
 * says which of their records are the member's.
 */
import { TidemarkError } from '../../../protocol/errors.ts'
import { validateGroupId } from '../../../protocol/names.ts'
import { checkIndirect } from '../../access/topic-visibility.ts'
import type { Broker } from '../../broker.ts'
import { groupConfigOf } from '../../groups/group-config.ts'
import type { DecidedAnswer } from '../coordinator.ts'
import type { JobAnswer, PartitionQueue } from '../partition-queue.ts'
import type { Settlement } from '../work.ts'
import type { ResponseShare } from '../../limits/response-memory.ts'
import { PARTITIONS_PER_REQUEST_MAX } from '../../groups/operations/groups.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { checkCount, checkLength } from '../../limits/request-checks.ts'

const MEMBER_ID_LENGTH_MAX = 255

/** How many records one request may get: who wants more asks again. */
const RECORDS_MAX = 2000

export interface SharePartition {
  readonly topic: string
  readonly topicId: string
  readonly partition: number
  /** Of records that the member has. */
  readonly settlements: readonly Settlement[]
  /** False: it only settles. */
  readonly isWanted: boolean
}

export interface ShareFetchRequest {
  readonly group: string
  readonly memberId: string
  /** Where records come from first where not all can be had. */
  readonly partitions: readonly SharePartition[]
  readonly maxRecords: number
  /** Some more will do where they are in the same batch. */
  readonly takesRest: boolean
  readonly maxBytes: number
  readonly maxWaitMs: number
}

export interface ShareResult {
  readonly error: TidemarkError | undefined
  /** Settlements that came too late: the records are not with the member any more. */
  readonly lost: readonly Settlement[]
  /** The records that are the member's now. */
  readonly leased: DecidedAnswer['leased']
  readonly batches: readonly Buffer[]
}

export interface ShareAnswer {
  /** One for each partition, in order. */
  readonly results: readonly ShareResult[]
  /** Of the batches. They belong to the `ResponseShare` of the caller until the caller releases them. */
  readonly bytes: number
  /** The member does not hear of its records: others get them. */
  giveBack(): void
}

export interface PendingShareFetch {
  readonly answer: Promise<ShareAnswer>
  /** Answers with what there is. */
  hurry(): void
  /** Nobody waits for the answer any more. What is to be settled is settled all the same. */
  cancel(): void
}

const NOTHING: ShareResult = { error: undefined, lost: [], leased: [], batches: [] }

/** Throws when the caller cannot be a member of the group. */
export function checkShareMember({ access }: RequestContext, group: string, memberId: string): void {
  access.check('read', 'group', group)
  validateGroupId(group)
  if (memberId === '') throw new TidemarkError('INVALID_REQUEST', 'a member needs an id')
  checkLength('MemberId', memberId, MEMBER_ID_LENGTH_MAX)
}

/** Throws what is wrong with the request. */
export function shareFetch(context: RequestContext, broker: Broker, memory: ResponseShare, request: ShareFetchRequest): PendingShareFetch {
  broker.checkServing()
  checkShareMember(context, request.group, request.memberId)
  checkCount('partitions', request.partitions.length, PARTITIONS_PER_REQUEST_MAX)
  return new ShareFetch(context, broker, memory, request)
}

class ShareFetch implements PendingShareFetch {
  readonly answer: Promise<ShareAnswer>
  readonly #context: RequestContext
  readonly #broker: Broker
  readonly #memory: ResponseShare
  readonly #request: ShareFetchRequest
  readonly #results: ShareResult[]
  readonly #deadlineMs: number
  #isHurried = false
  #isCancelled = false
  #stopWaiting: (() => void) | undefined

  constructor(context: RequestContext, broker: Broker, memory: ResponseShare, request: ShareFetchRequest) {
    this.#context = context
    this.#broker = broker
    this.#memory = memory
    this.#request = request
    this.#results = request.partitions.map(() => NOTHING)
    this.#deadlineMs = broker.runtime.clock.monotonic() + Math.min(request.maxWaitMs, broker.config.limits.fetchMaxWaitMs)
    this.answer = this.#run()
  }

  hurry(): void {
    this.#isHurried = true
    this.#stopWaiting?.()
  }

  cancel(): void {
    this.#isCancelled = true
    this.hurry()
  }

  async #run(): Promise<ShareAnswer> {
    const { partitions, maxRecords, maxBytes } = this.#request
    const queues = partitions.map((_, at) => this.#queueOf(at))
    const quotaBytes = this.#broker.quotas.readableBytes(this.#context)
    const wanted = quotaBytes === 0 ? [] : [...queues.keys()].filter((at) => queues[at] !== undefined && partitions[at]?.isWanted)
    if (wanted.length > 0) await new Promise<void>((resolve) => this.#memory.whenRoom(resolve))
    const part = {
      maxRecords: Math.min(maxRecords, RECORDS_MAX),
      maxBytes: Math.min(maxBytes, quotaBytes, this.#broker.config.limits.fetchBytesMax, this.#memory.answerBytesMax),
    }
    await this.#askOnce(queues, new Set(wanted.filter((at) => queues[at]?.mayHaveJobs).slice(0, maxRecords)), part)
    const isDue = this.#isHurried || this.#results.some(({ error, leased }) => error !== undefined || leased.length > 0)
    if (!isDue && wanted.length > 0) {
      this.#broker.queues.checkRoom()
      await this.#wait(queues, wanted, part)
    }
    return this.#finish(queues)
  }

  /** Settles what is to be settled, and takes what is there at the `ready` partitions. */
  async #askOnce(queues: Queues, ready: ReadonlySet<number>, { maxRecords, maxBytes }: Omit<Part, 'deadlineMs'>): Promise<void> {
    const part = { maxRecords: Math.ceil(maxRecords / ready.size), maxBytes: Math.ceil(maxBytes / ready.size), deadlineMs: 0 }
    const asked = queues.map(async (queue, at) => {
      const isReady = ready.has(at) && !this.#isCancelled
      if (queue === undefined || (!isReady && this.#request.partitions[at]?.settlements.length === 0)) return
      await new Promise<void>((resolve) => void this.#ask(queue, at, isReady ? part : ONLY_SETTLES, resolve))
    })
    await Promise.all(asked)
  }

  /** Undefined: its error is noted. */
  #queueOf(at: number): PartitionQueue | undefined {
    const { group, partitions } = this.#request
    const { topic, topicId, partition } = partitions[at] as SharePartition
    try {
      if (topic === '') throw new TidemarkError('UNKNOWN_TOPIC_ID', `no topic has the id ${topicId}`)
      this.#authorize(at)
      const found = this.#broker.partitions.find(topic, partition, topicId)
      found.checkLeadership(undefined)
      return this.#broker.queues.at(group, found)
    } catch (error) {
      this.#results[at] = { ...NOTHING, error: TidemarkError.from(error) }
      return undefined
    }
  }

  #authorize(at: number): void {
    const { topic, topicId } = this.#request.partitions[at] as SharePartition
    checkIndirect(this.#context.access, 'read', topic, `the topic with id ${topicId}`)
  }

  #ask(queue: PartitionQueue, at: number, part: Part, answered: () => void): { cancel(): void } {
    const { group, memberId, takesRest, partitions } = this.#request
    const { settlements } = partitions[at] as SharePartition
    const isWaiting = part.deadlineMs > 0
    const { shareLeaseMs: leaseMs, shareAttemptsMax: attemptsMax, shareOffsetReset } = groupConfigOf(this.#broker.view.image, group)
    return queue.ask(
      {
        worker: memberId,
        settlements: isWaiting ? [] : settlements,
        wanted: { max: part.maxRecords, leaseMs, attemptsMax },
        maxBytes: part.maxBytes,
        deadlineMs: part.deadlineMs,
        isOrdered: false,
        fromEnd: shareOffsetReset === 'latest',
        takesBatches: true,
        takesRest,
        check: () => this.#authorize(at),
      },
      (answer) => {
        const lost = this.#results[at]?.lost ?? []
        this.#results[at] = resultOf(answer, lost)
        answered()
      },
    )
  }

  /** Resolves when one of the partitions has something, or time is up. */
  #wait(queues: Queues, wanted: readonly number[], part: Omit<Part, 'deadlineMs'>): Promise<void> {
    return new Promise<void>((resolve) => {
      const asked: { cancel(): void }[] = []
      let openCount = wanted.length
      let isOver = false
      this.#stopWaiting = () => {
        isOver = true
        for (const one of asked) one.cancel()
        resolve()
      }
      for (const at of wanted) {
        const answered = (): void => {
          openCount--
          const { error, leased } = this.#results[at] as ShareResult
          if (openCount === 0 || error !== undefined || leased.length > 0) this.#stopWaiting?.()
        }
        asked.push(this.#ask(queues[at] as PartitionQueue, at, { ...part, deadlineMs: this.#deadlineMs }, answered))
        // It may have been answered at once.
        if (isOver) return this.#stopWaiting()
      }
    })
  }

  #finish(queues: Queues): ShareAnswer {
    const { memberId } = this.#request
    const results = this.#results
    const giveBack = (): void => queues.forEach((queue, at) => queue?.giveBack(memberId, results[at]?.leased ?? []))
    if (this.#isCancelled) {
      giveBack()
      return { results, bytes: 0, giveBack: () => {} }
    }
    const bytes = results.reduce((sum, { batches }) => sum + batches.reduce((size, { length }) => size + length, 0), 0)
    this.#memory.take(bytes)
    this.#broker.counters.fetchedBytes += bytes
    this.#broker.quotas.count('consumer_byte_rate', this.#context, bytes)
    return { results, bytes, giveBack }
  }
}

interface Part {
  readonly maxRecords: number
  readonly maxBytes: number
  /** 0: it does not wait. */
  readonly deadlineMs: number
}

const ONLY_SETTLES: Part = { maxRecords: 0, maxBytes: 0, deadlineMs: 0 }

/** By the place of the partition in the request. Undefined: it cannot be worked on. */
type Queues = readonly (PartitionQueue | undefined)[]

function resultOf(answer: JobAnswer | TidemarkError, lost: readonly Settlement[]): ShareResult {
  if (TidemarkError.is(answer)) return { ...NOTHING, lost, error: answer }
  return { error: undefined, lost: [...lost, ...answer.lost], leased: answer.leased ?? [], batches: answer.batches ?? [] }
}
