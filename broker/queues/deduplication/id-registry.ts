/**
 * The custom ids of a queue, on the coordinator of its options. A job *claims* its id when the queue reads it, which makes the id unique.
 * Until then, an *announcement* that was stored before the job's record lets lookups find the job.
 */
import { topicById } from '../../../controller/metadata/lookup.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import type { ChangeIdsRequest, ChangeIdsResponse, IdHolder } from '../../../protocol/gen/tidemark/v1/job_retries.ts'
import { DESCRIBED_JOBS_MAX } from '../../../protocol/jobs/job-results.ts'
import { chunksOf } from '../../../runtime/turns.ts'
import { invalidRequest } from '../../limits/request-checks.ts'
import { type OptionDeps, oldestTimestamp, optionsQueueOf } from '../coordinator/option-services.ts'
import type { QueueSummary } from '../coordinator/queue-summary.ts'
import { listQueues } from '../list-queues.ts'
import type { OptionState } from '../state/option-state.ts'
import { DEDUPE_ID } from '../state/queue-memory.ts'
import type { QueueId, QueueState } from '../state/queue-state.ts'
import type { JobStatus } from '../status/job-status.ts'
import { CLAIM_BYTES, type ClaimRecord, claimsIn, fieldsOfClaim } from './claim-table.ts'
import { ID_RULES, isDelayedMatch, tokenOfMatch } from './id-claims.ts'

const SWEEP_MS = 10_000

/** The maximum number of pages that one decision changes. */
const PAGES_MAX = 200

/** How long after its time an announced job may still be written, for example by an open transaction, or after an outage if it is delayed. */
const LATE_MS = 3_600_000
const LATE_DELIVERY_MS = 86_400_000

/** Whether the job neither is unfinished nor has an outcome, so that its id is free. */
export function hasFreedId({ state }: JobStatus): boolean {
  return state === 'expired' || state === 'finished' || state === 'unknown'
}

export class IdRegistry {
  readonly #broker: OptionDeps
  /** When (monotonic) the next sweep of each queue is due. */
  readonly #sweepAtMs = new WeakMap<QueueState, number>()

  constructor(broker: OptionDeps) {
    this.#broker = broker
  }

  /** See `ChangeIdsRequest`. */
  change(request: ChangeIdsRequest): Promise<ChangeIdsResponse> {
    const { topic, lookups, announces, added, removed, waived } = request
    if ([lookups, added, removed, waived].some(({ length }) => length % CLAIM_BYTES !== 0))
      throw invalidRequest(`a claim must have ${CLAIM_BYTES} bytes`)
    const queueId = optionsQueueOf(request)
    return this.#broker.queues.coordinator.change(topic, queueId, ({ options }, nowMs) => {
      const holders = claimsIn(lookups).map((lookup, index) => holdersOf(options, lookup, index))
      const unheld = announces ? claimsIn(lookups).filter((_, index) => holders[index]?.length === 0) : []
      const fresh = [...unheld, ...claimsIn(added).filter((claim) => !options.announced.has(claim))]
      if (fresh.length > 0) this.#checkRoom(options, fresh.length)
      const records = [
        ...options.ids.without(removed),
        ...options.announced.without(fresh.length > 0 ? Buffer.alloc(0) : removed),
        ...options.announced.add(fresh, nowMs),
        ...(waived.length > 0 ? options.ids.waive(waived, nowMs) : []),
      ]
      return { records: records.map((record) => ({ ...queueId, ...record })), respond: () => ({ holders: holders.flat() }) }
    })
  }

  tick(state: QueueState): void {
    const { clock, log } = this.#broker.runtime
    if (clock.monotonic() < this.#sweepAtMs.getOrInsert(state, clock.monotonic() + SWEEP_MS)) return
    this.#sweepAtMs.set(state, Number.POSITIVE_INFINITY)
    void this.#sweep(state)
      .catch((error: unknown) => log.debug('queue.unwritten', { ...state.queueId, error: TidemarkError.from(error).message }))
      .finally(() => this.#sweepAtMs.set(state, clock.monotonic() + SWEEP_MS))
  }

  /** Announcements may not use the memory that is reserved for claims, which the queue needs to continue. */
  #checkRoom(options: OptionState, count: number): void {
    const { size } = options.announced
    if (size + count <= this.#broker.queues.coordinator.capacity(Number.POSITIVE_INFINITY, size, { ...DEDUPE_ID, isNeeded: false })) return
    const remedy = "give the node a larger heap, or shorten retention.ms of the queue's results topic"
    throw invalidRequest(`cannot store more job ids: the queue's coordinator has reached limits.state_memory; ${remedy}`, 'LIMIT_EXCEEDED')
  }

  async #sweep({ queueId, options }: QueueState): Promise<void> {
    const topic = topicById(this.#broker.view.image, queueId.topicId)?.name
    if (topic === undefined) return
    const queues = await listQueues(this.#broker, queueId, 0)
    const watermarkMs = await oldestTimestamp(this.#broker, queueId, queues, 'nextOffset')
    const nextOffsets = new Map(queues.map(({ partition, nextOffset }) => [partition, nextOffset]))
    // A new leader removes the claims from `nextOffset` on, so only the others replace their announcements.
    const isClaimed = (claim: Buffer): boolean =>
      options.ids.sameAs(claim).some(({ partition, offset }) => offset < (nextOffsets.get(partition) ?? 0))
    const isAbandoned = (claim: Buffer, claimedMs: number): boolean => {
      const fields = fieldsOfClaim(claim)
      return Math.max(claimedMs, fields.timestampMs) + (isDelayedMatch(fields) ? LATE_DELIVERY_MS : LATE_MS) < watermarkMs
    }
    for (const slots of chunksOf(
      options.announced.slots(({ oldestMs }) => oldestMs <= watermarkMs),
      PAGES_MAX,
    ))
      await this.#write(topic, queueId, ({ announced }) =>
        announced.filter(slots, (claim, { claimedMs }) => !isClaimed(claim) && !isAbandoned(claim, claimedMs)),
      )
    await this.#write(topic, queueId, ({ ids }) => ids.evictWaivers(watermarkMs - LATE_DELIVERY_MS, PAGES_MAX))
    for (const queue of queues) await this.#freeExpired(topic, options, queue)
  }

  /** Removes the claims of a partition's jobs whose outcomes retention has deleted. */
  async #freeExpired(topic: string, { ids }: OptionState, queue: QueueSummary): Promise<void> {
    const { group, partition, expiredUpTo = 0 } = queue
    if (expiredUpTo === 0) return
    const old = ids.slots((page) => page.partition === partition && fieldsOfClaim(page.claims).offset < expiredUpTo)
    for (const slots of chunksOf(old, Math.floor(DESCRIBED_JOBS_MAX / 64))) {
      const offsets = ids.offsetsIn(partition, slots).filter((offset) => offset < expiredUpTo)
      const jobs = await this.#broker.queues.jobs.describeNow({ topic, group, partition }, { offsets })
      const free = new Set(jobs.filter(hasFreedId).map(({ offset }) => offset))
      await this.#write(topic, optionsQueueOf(queue), (current) =>
        current.ids.filter(slots, (claim, page) => page.partition !== partition || !free.has(fieldsOfClaim(claim).offset)),
      )
    }
  }

  #write(topic: string, queueId: QueueId, select: (options: OptionState) => readonly ClaimRecord[]): Promise<void> {
    return this.#broker.queues.coordinator.change(topic, queueId, ({ options }) => ({
      records: select(options).map((record) => ({ ...queueId, ...record })),
      respond: () => undefined,
    }))
  }
}

/** The job that has claimed the id comes first. */
function holdersOf({ ids, announced }: OptionState, lookup: Buffer, index: number): IdHolder[] {
  const claimed = ids.matches(lookup, ID_RULES).map((match) => ({ ...match, index, token: tokenOfMatch(lookup, match) }))
  const others = announced
    .matches(lookup, ID_RULES)
    .map((match) => ({ index, partition: match.offset, token: tokenOfMatch(lookup, match), leaderEpoch: 0 }))
  return [...claimed, ...others.filter(({ token }) => claimed.every((holder) => holder.token !== token))]
}
