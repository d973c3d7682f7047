/**
 * Kafka's ShareFetch: settles and leases records of several partitions in one request. The response contains whole batches from the log,
 * and lists the records in them that are leased to the member.
 */
import { TidemarkError } from '../../../protocol/errors.ts'
import { validateGroupId } from '../../../protocol/naming/names.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { checkIndirect } from '../../access/topic-visibility.ts'
import { groupConfigOf } from '../../groups/group-config.ts'
import { checkNotRouteGroup } from '../../groups/route-groups.ts'
import { PARTITIONS_PER_REQUEST_MAX } from '../../groups/operations/groups.ts'
import { checkCount, checkLength } from '../../limits/request-checks.ts'
import type { ResponseShare } from '../../limits/response-memory.ts'
import type { PartitionServices } from '../../partitions/services.ts'
import type { JobResponse } from '../leader/job-request.ts'
import type { PartitionQueue } from '../leader/partition-queue.ts'
import type { Queues } from '../queues.ts'
import type { DecidedLease, Settlement } from '../state/round.ts'
import { checkMayLease } from '../webhook-queues.ts'

export type ShareFetchDeps = Pick<
  PartitionServices,
  'checkServing' | 'config' | 'counters' | 'partitions' | 'quotas' | 'runtime' | 'view'
> & { readonly queues: Queues }

const MEMBER_ID_LENGTH_MAX = 255

/** Maximum number of records per request. */
const RECORDS_MAX = 2000

export interface SharePartition {
  readonly topic: string
  readonly topicId: string
  readonly partition: number
  readonly settlements: readonly Settlement[]
  /** Whether to lease new records from this partition. False if the request only settles records in it. */
  readonly isWanted: boolean
}

export interface ShareFetchRequest {
  readonly group: string
  readonly memberId: string
  /** The partitions, in order of priority. The order matters if the limits do not allow returning records from all of them. */
  readonly partitions: readonly SharePartition[]
  readonly maxRecords: number
  /** Allows exceeding `maxRecords` to include the rest of a batch. */
  readonly takesRest: boolean
  readonly maxBytes: number
  readonly maxWaitMs: number
}

export interface ShareResult {
  readonly error: TidemarkError | undefined
  /** Settlements that had no effect, because the member no longer holds the lease. */
  readonly lost: readonly Settlement[]
  /** The records that are now leased to the member. */
  readonly leased: readonly DecidedLease[]
  readonly batches: readonly Buffer[]
}

export interface ShareFetchResponse {
  /** One result for each requested partition, in order. */
  readonly results: readonly ShareResult[]
  /** The size of the batches. It stays reserved in the caller's `ResponseShare` until the caller releases it. */
  readonly bytes: number
  /** Releases the leased records. Call it if the response cannot be sent. */
  release(): void
}

export interface PendingShareFetch {
  readonly response: Promise<ShareFetchResponse>
  /** Ends the long poll and responds with the records that are available. */
  hurry(): void
  /** Abandons the response. The settlements are still applied. */
  cancel(): void
}

const EMPTY_RESULT: ShareResult = { error: undefined, lost: [], leased: [], batches: [] }

/** Throws if the caller is not authorized for the group, or if the group id or member id is invalid. */
export function checkShareMember({ access }: RequestContext, group: string, memberId: string): void {
  access.check('read', 'group', group)
  validateGroupId(group)
  if (memberId === '') throw new TidemarkError('INVALID_REQUEST', 'the member id is empty')
  checkLength('MemberId', memberId, MEMBER_ID_LENGTH_MAX)
}

/** Starts a ShareFetch request. Throws if the request is invalid or unauthorized. */
export function shareFetch(
  context: RequestContext,
  broker: ShareFetchDeps,
  memory: ResponseShare,
  request: ShareFetchRequest,
): PendingShareFetch {
  broker.checkServing()
  checkShareMember(context, request.group, request.memberId)
  checkCount('partitions', request.partitions.length, PARTITIONS_PER_REQUEST_MAX)
  return new ShareFetch(context, broker, memory, request)
}

class ShareFetch implements PendingShareFetch {
  readonly response: Promise<ShareFetchResponse>
  readonly #context: RequestContext
  readonly #broker: ShareFetchDeps
  readonly #memory: ResponseShare
  readonly #request: ShareFetchRequest
  readonly #results: ShareResult[]
  readonly #deadlineMs: number
  #isHurried = false
  #isCancelled = false
  #stopWaiting: (() => void) | undefined

  constructor(context: RequestContext, broker: ShareFetchDeps, memory: ResponseShare, request: ShareFetchRequest) {
    this.#context = context
    this.#broker = broker
    this.#memory = memory
    this.#request = request
    this.#results = request.partitions.map(() => EMPTY_RESULT)
    this.#deadlineMs = broker.runtime.clock.monotonic() + Math.min(request.maxWaitMs, broker.config.limits.fetchMaxWaitMs)
    this.response = this.#run()
  }

  hurry(): void {
    this.#isHurried = true
    this.#stopWaiting?.()
  }

  cancel(): void {
    this.#isCancelled = true
    this.hurry()
  }

  async #run(): Promise<ShareFetchResponse> {
    const { partitions, maxRecords, maxBytes } = this.#request
    const queues = partitions.map((_, at) => this.#queueOf(at))
    const quotaBytes = this.#broker.quotas.readableBytes(this.#context)
    const wanted = quotaBytes === 0 ? [] : [...queues.keys()].filter((at) => queues[at] !== undefined && partitions[at]?.isWanted)
    if (wanted.length > 0) await new Promise<void>((resolve) => this.#memory.whenRoom(resolve))
    const limits = {
      maxRecords: Math.min(maxRecords, RECORDS_MAX),
      maxBytes: Math.min(maxBytes, quotaBytes, this.#broker.config.limits.fetchBytesMax, this.#memory.responseBytesMax),
    }
    await this.#fetchAvailable(queues, new Set(wanted.filter((at) => queues[at]?.mayHaveJobs).slice(0, maxRecords)), limits)
    const isDue = this.#isHurried || this.#results.some(({ error, leased }) => error !== undefined || leased.length > 0)
    if (!isDue && wanted.length > 0) {
      this.#broker.queues.checkParkedLimit()
      await this.#wait(queues, wanted, limits)
    }
    return this.#finish(queues)
  }

  /** Applies the settlements, and leases the available records of the `ready` partitions without waiting. */
  async #fetchAvailable(
    queues: PartitionQueues,
    ready: ReadonlySet<number>,
    { maxRecords, maxBytes }: Omit<PartitionLimits, 'deadlineMs'>,
  ): Promise<void> {
    const limits = { maxRecords: Math.ceil(maxRecords / ready.size), maxBytes: Math.ceil(maxBytes / ready.size), deadlineMs: 0 }
    const submitted = queues.map(async (queue, at) => {
      const isReady = ready.has(at) && !this.#isCancelled
      if (queue === undefined || (!isReady && this.#request.partitions[at]?.settlements.length === 0)) return
      await new Promise<void>((resolve) => void this.#submit(queue, at, isReady ? limits : SETTLE_ONLY, resolve))
    })
    await Promise.all(submitted)
  }

  /**
   * Returns the queue for the request's partition at index `at`. On failure, stores the error as that partition's result and returns
   * undefined.
   */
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
      this.#results[at] = { ...EMPTY_RESULT, error: TidemarkError.from(error) }
      return undefined
    }
  }

  #authorize(at: number): void {
    const { group, memberId: worker, partitions } = this.#request
    const { topic, topicId, isWanted } = partitions[at] as SharePartition
    const { image } = this.#broker.view
    checkIndirect(this.#context.access, 'read', topic, `the topic with id ${topicId}`)
    checkNotRouteGroup(image, group)
    if (isWanted) checkMayLease(image, { group, topic, worker })
    this.#context.access.checkCompanion('dead', { topic, group })
  }

  #submit(queue: PartitionQueue, at: number, limits: PartitionLimits, onDone: () => void): { cancel(): void } {
    const { group, memberId, takesRest, partitions } = this.#request
    const { settlements } = partitions[at] as SharePartition
    const isWaiting = limits.deadlineMs > 0
    const { shareLeaseMs: leaseMs, shareAttemptsMax: attemptsMax, shareOffsetReset } = groupConfigOf(this.#broker.view.image, group)
    return queue.submit(
      {
        worker: memberId,
        settlements: isWaiting ? [] : settlements,
        wanted: { max: limits.maxRecords, leaseMs, attemptsMax },
        maxBytes: limits.maxBytes,
        deadlineMs: limits.deadlineMs,
        isOrdered: false,
        fromEnd: shareOffsetReset === 'latest',
        takesBatches: true,
        takesRest,
        check: () => this.#authorize(at),
        access: this.#context.access,
      },
      (response) => {
        const lost = this.#results[at]?.lost ?? []
        this.#results[at] = resultOf(response, lost)
        onDone()
      },
    )
  }

  /** Long-polls the wanted partitions. Resolves when one of them returns records or an error, or at the deadline. */
  #wait(queues: PartitionQueues, wanted: readonly number[], limits: Omit<PartitionLimits, 'deadlineMs'>): Promise<void> {
    return new Promise<void>((resolve) => {
      const submitted: { cancel(): void }[] = []
      let openCount = wanted.length
      let isOver = false
      this.#stopWaiting = () => {
        isOver = true
        for (const one of submitted) one.cancel()
        resolve()
      }
      for (const at of wanted) {
        const onDone = (): void => {
          openCount--
          const { error, leased } = this.#results[at] as ShareResult
          if (openCount === 0 || error !== undefined || leased.length > 0) this.#stopWaiting?.()
        }
        submitted.push(this.#submit(queues[at] as PartitionQueue, at, { ...limits, deadlineMs: this.#deadlineMs }, onDone))
        // The request may have completed synchronously.
        if (isOver) return this.#stopWaiting()
      }
    })
  }

  #finish(queues: PartitionQueues): ShareFetchResponse {
    const { memberId } = this.#request
    const results = this.#results
    const release = (): void => queues.forEach((queue, at) => queue?.release(memberId, results[at]?.leased ?? []))
    if (this.#isCancelled) {
      release()
      return { results, bytes: 0, release: () => {} }
    }
    const bytes = results.reduce((sum, { batches }) => sum + batches.reduce((size, { length }) => size + length, 0), 0)
    this.#memory.take(bytes)
    this.#broker.counters.fetchedBytes += bytes
    this.#broker.quotas.count('consumer_byte_rate', this.#context, bytes)
    return { results, bytes, release }
  }
}

interface PartitionLimits {
  readonly maxRecords: number
  readonly maxBytes: number
  /** The monotonic deadline of the long poll, or 0 to respond without waiting. */
  readonly deadlineMs: number
}

const SETTLE_ONLY: PartitionLimits = { maxRecords: 0, maxBytes: 0, deadlineMs: 0 }

/** The queue of each requested partition, in request order. Undefined for a partition that has an error. */
type PartitionQueues = readonly (PartitionQueue | undefined)[]

function resultOf(response: JobResponse | TidemarkError, lost: readonly Settlement[]): ShareResult {
  if (TidemarkError.is(response)) return { ...EMPTY_RESULT, lost, error: response }
  return { error: undefined, lost: [...lost, ...response.lost], leased: response.leased ?? [], batches: response.batches ?? [] }
}
