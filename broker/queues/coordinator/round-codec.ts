/** Converts between the messages of `Decide` and the types of a round. Only a round that is sent to another node needs this. */
import type { DecideJobsRequest, DecideJobsResponse, RescannedRange } from '../../../protocol/gen/tidemark/v1/queue_coordinator.ts'
import type { JobOrder } from '../../../protocol/gen/tidemark/v1/queues.ts'
import { ORDERINGS } from '../../../protocol/jobs/queue-policy.ts'
import type { Sent } from '../../records/method.ts'
import type { ScannedRange } from '../state/intake.ts'
import type { QueueId } from '../state/queue-state.ts'
import type { RoundRequest, RoundResponse } from '../state/round.ts'
import { decodeSettlement, encodeSettlement } from './settlement-codec.ts'

export function encodeRound(topic: string, queueId: QueueId, request: RoundRequest): DecideJobsRequest {
  const { leader, calls, scanned, rescanned, urgent, hasMixedOrdering = false, logStartOffset, round, policy } = request
  return {
    ...queueId,
    topic,
    gaps: request.gaps,
    calls: calls.map(({ worker, settlements, wanted, retirement, retryNow = false, reportsResults = false }) => ({
      worker,
      reportsResults,
      retryNow,
      retirement,
      settlements: settlements.map(encodeSettlement),
      maxJobs: wanted.max,
      leaseMs: wanted.leaseMs,
      attemptsMax: wanted.attemptsMax,
      reportsStart: wanted.reportsStart ?? false,
      reserve: wanted.reserve,
    })),
    seenFrom: scanned.from,
    seenUpTo: scanned.upTo,
    offsets: scanned.jobs.map(({ offset }) => offset),
    keys: scanned.jobs.some(({ key }) => key !== 0) ? scanned.jobs.map(({ key }) => key) : [],
    ...latestKeysOf(scanned),
    options: optionsOf(scanned),
    isDedupeFull: request.isDedupeFull,
    filtered: [...(scanned.filtered ?? [])],
    policy: policy && { ...policy, order: ORDERINGS.indexOf(policy.ordering) as JobOrder },
    logStartOffset,
    leaderEpoch: leader?.epoch,
    inheritedEpoch: leader?.inherited?.epoch,
    inheritedUpTo: leader?.inherited?.upTo ?? 0,
    round,
    hasMixedOrdering,
    fromEnd: request.fromEnd,
    endOffset: request.endOffset,
    concurrency: request.concurrency,
    pool: request.pool,
    advance: request.advance,
    rescanned: rescanned && encodeRange(rescanned),
    urgent: urgent && { jobs: encodeRange({ from: 0, upTo: 0, jobs: urgent.jobs }), priorityMin: urgent.priorityMin },
  }
}

function encodeRange(range: ScannedRange): RescannedRange {
  const { from, upTo, jobs } = range
  const [offsets, keys] = [jobs.map(({ offset }) => offset), jobs.map(({ key }) => key)]
  return { from, upTo, offsets, keys, ...latestKeysOf(range), options: optionsOf(range) }
}

function optionsOf({ jobs }: ScannedRange): RescannedRange['options'] {
  return jobs.map(({ options }, index) => options && { ...options, index }).filter((options) => options !== undefined)
}

function latestKeysOf({ jobs }: ScannedRange): Pick<RescannedRange, 'digests' | 'redriveDistances'> {
  if (!jobs.some(({ digest }) => digest !== undefined)) return { digests: [], redriveDistances: [] }
  const redriveDistances = jobs.some((job) => job.redriveDistance) ? jobs.map((job) => job.redriveDistance ?? 0) : []
  return { digests: jobs.map(({ digest = '' }) => digest), redriveDistances }
}

export function decodeRound(message: DecideJobsRequest): RoundRequest {
  const { calls, seenFrom, seenUpTo, offsets, keys, options, redriveDistances, logStartOffset } = message
  const { leaderEpoch, inheritedEpoch, inheritedUpTo, round, rescanned, hasMixedOrdering, digests, filtered, policy } = message
  const inherited = inheritedEpoch === undefined ? undefined : { epoch: inheritedEpoch, upTo: inheritedUpTo }
  return {
    calls: calls.map(
      ({ worker, settlements, maxJobs, leaseMs, attemptsMax, retryNow, retirement, reportsStart, reportsResults, reserve }) => ({
        worker,
        reportsResults,
        retryNow,
        retirement,
        settlements: settlements.map(decodeSettlement),
        wanted: { max: maxJobs, leaseMs, attemptsMax, reportsStart, reserve },
      }),
    ),
    scanned: { ...decodeRange({ from: seenFrom, upTo: seenUpTo, offsets, keys, digests, options, redriveDistances }), filtered },
    gaps: message.gaps,
    isDedupeFull: message.isDedupeFull,
    policy: policy && { ...policy, ordering: ORDERINGS[policy.order as 0 | 1 | 2] ?? 'key' },
    rescanned: rescanned && decodeRange(rescanned),
    urgent: message.urgent?.jobs && { jobs: decodeRange(message.urgent.jobs).jobs, priorityMin: message.urgent.priorityMin },
    hasMixedOrdering,
    fromEnd: message.fromEnd,
    endOffset: message.endOffset,
    concurrency: message.concurrency,
    pool: message.pool,
    advance: message.advance,
    logStartOffset,
    leader: leaderEpoch === undefined ? undefined : { epoch: leaderEpoch, inherited },
    round,
  }
}

function decodeRange({ from, upTo, offsets, keys, digests, options, redriveDistances }: RescannedRange): ScannedRange {
  const byIndex = new Map(options.map((one) => [one.index, one]))
  const jobs = offsets.map((offset, at) => ({ offset, key: keys[at] ?? 0, digest: digests[at] || undefined, options: byIndex.get(at) }))
  return {
    from,
    upTo,
    jobs: redriveDistances.length === 0 ? jobs : jobs.map((job, at) => ({ ...job, redriveDistance: redriveDistances[at] })),
  }
}

export function encodeDecided({ answers, readyCount, ...status }: RoundResponse): Sent<DecideJobsResponse> {
  return {
    ...status,
    answers: answers.map(({ lost, blocked = [], cancelled = [], leased }) => ({ lost, blocked, cancelled, leases: leased })),
    ready: readyCount,
  }
}

export function decodeDecided({ answers, ready, nextChangeMs, ...status }: DecideJobsResponse): RoundResponse {
  return {
    ...status,
    answers: answers.map(({ leases, ...refused }) => ({ ...refused, leased: leases })),
    readyCount: ready,
    nextChangeMs,
  }
}
