/** Reserves, resolves and frees the custom ids of jobs (`../deduplication/id-registry.ts`). Any node does this. */
import { TidemarkError } from '../../../protocol/errors.ts'
import type { IdHolder } from '../../../protocol/gen/tidemark/v1/job_retries.ts'
import type { ReserveJobIdsRequest } from '../../../protocol/gen/tidemark/v1/jobs.ts'
import { checkCustomId, type CustomRef, RESERVED_IDS_MAX } from '../../../protocol/jobs/custom-ids.ts'
import { formatJobId, isDelayedToken, timeOfToken } from '../../../protocol/jobs/job-ids.ts'
import { DESCRIBED_JOBS_MAX } from '../../../protocol/jobs/job-results.ts'
import { chunksOf } from '../../../runtime/turns.ts'
import { mapConcurrently } from '../../../runtime/concurrently.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { checkCount, invalidRequest } from '../../limits/request-checks.ts'
import type { Sent } from '../../records/method.ts'
import type { Caller } from '../../records/router.ts'
import { callCoordinator } from '../coordinator/coordinator-client.ts'
import { optionsQueueOf } from '../coordinator/option-services.ts'
import { hashOfToken } from '../deduplication/claim-table.ts'
import { idClaimOf, idLookupOf } from '../deduplication/id-claims.ts'
import { hasFreedId } from '../deduplication/id-registry.ts'
import { isRecordLost } from '../deduplication/lost-records.ts'
import type { Queues } from '../queues.ts'
import { placeOf, type QueuePlace } from '../status/job-queries.ts'
import { isFinal } from '../status/job-status.ts'
import type { TokenSearchDeps } from '../status/token-search.ts'
import type { QueueName } from './reset-queues.ts'

export type CustomIdDeps = TokenSearchDeps & { readonly queues: Queues }

export const UNKNOWN_ID = 'no job was added with this id, or it and its outcome have been removed'

const CONCURRENT_LOOKUPS = 16

type Holder = Sent<IdHolder>

/** The holders of one id: the claim, and then the announcements by age. See `jobsOfHolders`. */
type Holders = Readonly<Record<'existing' | 'undecided' | 'unwritten', readonly Holder[]>>

interface IdChange {
  readonly lookups?: readonly Buffer[]
  readonly announces?: boolean
  readonly added?: readonly Buffer[]
  readonly removed?: readonly Buffer[]
  readonly waived?: readonly Buffer[]
}

/** Announces the ids of jobs that are about to be written. Returns the indexes of those whose ids other jobs have. */
export async function reserveJobIds(
  context: RequestContext,
  broker: CustomIdDeps,
  { jobs, ...queue }: Sent<ReserveJobIdsRequest>,
): Promise<number[]> {
  broker.checkServing()
  context.access.check('write', 'topic', queue.topic)
  checkCount('jobs', jobs.length, RESERVED_IDS_MAX)
  const claims = jobs.map(({ id, token, partition }) => {
    const claim = idClaimOf(checkCustomId(id), partition, token)
    if (claim === undefined) throw invalidRequest(`the token of the job ${JSON.stringify(id)} does not belong to its id`)
    return claim
  })
  await broker.catchUp.ensureTopics([queue.topic])
  const place = await placeOf(broker, { ...queue, partition: Math.max(0, ...jobs.map(({ partition }) => partition)) })
  if (jobs.length === 0) return []
  await broker.queues.enable('custom-ids')
  return broker.router.retry(context, broker.router.failoverMs, async () => {
    const all = await changeIds(broker, place, { lookups: claims, announces: true })
    // A repeated request finds its own announcements.
    const holders = all.filter(({ index, token }) => token !== jobs[index]?.token)
    if (holders.length === 0) return []
    const { existing } = await jobsOfHolders(broker, queue, holders)
    const taken = new Set(Array.from(existing, ({ index }) => index))
    const free = holders.filter(({ index }) => !taken.has(index))
    const added = Array.from(new Set(free.map(({ index }) => index)), (index) => claims[index] as Buffer)
    const removed = free.flatMap(({ index, token, offset }) =>
      offset === undefined ? [] : (idClaimOf(jobs[index]?.id ?? '', 0, token) ?? []),
    )
    if (added.length > 0) await changeIds(broker, place, { added, removed })
    return [...taken]
  })
}

/** The generated ids for which custom ids of one queue stand, in the same order. An entry is undefined if no job has the id. */
export function resolveIds(caller: Caller, broker: CustomIdDeps, refs: readonly CustomRef[]): Promise<(string | undefined)[]> {
  return broker.router.retry(caller, broker.router.failoverMs, async () =>
    (await holdersOfIds(broker, refs, false)).map(({ existing, undecided, unwritten }, at) => {
      const ref = refs[at] as CustomRef
      if (existing.length === 0 && undecided.length > 1) {
        const message = `several jobs were added with the id ${JSON.stringify(ref.customId)}, and an open transaction decides which exist`
        throw new TidemarkError('CONCURRENT_TRANSACTIONS', message, { outcome: 'failed' })
      }
      const holder = existing[0] ?? undecided[0] ?? unwritten.at(-1)
      return holder && formatJobId({ ...ref, ...holder })
    }),
  )
}

/**
 * The generated id for which a custom one stands, and those of its *rivals*: the jobs of concurrent adds, which may not be written yet. A
 * rival can take the id until the job has claimed it.
 */
export async function jobsWithId(caller: Caller, broker: CustomIdDeps, ref: CustomRef) {
  const [holders] = await broker.router.retry(caller, broker.router.failoverMs, () => holdersOfIds(broker, [ref], true))
  const { existing, undecided, unwritten } = holders as Holders
  const all = [...existing, ...undecided, ...unwritten.toReversed()]
  const [id, ...rivals] = all.map((holder) => formatJobId({ ...ref, ...holder }))
  return { id, rivals, isClaimed: all[0]?.offset !== undefined, exists: existing.length + undecided.length > 0 }
}

/** Makes the job with this token give up its id, even if the queue has not read it yet. Can be repeated. */
export async function freeId(broker: CustomIdDeps, ref: CustomRef, token: string): Promise<void> {
  const place = await placeOf(broker, { ...ref, partition: 0 })
  const claims = [idClaimOf(ref.customId, 0, token) as Buffer]
  await changeIds(broker, place, { waived: claims })
  await changeIds(broker, place, { removed: claims })
}

/** An id's only holder counts as existing without a search, and so does its claim unless `needsAll`. */
async function holdersOfIds(broker: CustomIdDeps, refs: readonly CustomRef[], needsAll: boolean): Promise<Holders[]> {
  const [queue] = refs as [CustomRef]
  await broker.catchUp.ensureTopics([queue.topic])
  const place = await placeOf(broker, { ...queue, partition: 0 })
  const lookups = refs.map(({ customId }) => idLookupOf(customId))
  const lookUp = async () => Map.groupBy(await changeIds(broker, place, { lookups }), ({ index }) => index)
  let byIndex = await lookUp()
  // A deposed coordinator does not have the newest ids.
  if (byIndex.size < refs.length) byIndex = await broker.catchUp.requireSync().then(lookUp)
  const isAmbiguous = (holders: readonly Holder[]): boolean => holders.length > 1 && (needsAll || holders[0]?.offset === undefined)
  const doubtful = [...byIndex.values()].filter(isAmbiguous).flat()
  const { existing, undecided } = await jobsOfHolders(broker, queue, doubtful)
  return refs.map((_, index) => {
    const holders = byIndex.get(index) ?? []
    if (!isAmbiguous(holders)) return { existing: holders.slice(0, 1), undecided: [], unwritten: [] }
    const byAge = holders.toSorted(
      (a, b) => Number(a.offset === undefined) - Number(b.offset === undefined) || timeOfToken(a.token) - timeOfToken(b.token),
    )
    const kindOf = (holder: Holder): keyof Holders =>
      existing.has(holder) ? 'existing' : undecided.has(holder) ? 'undecided' : 'unwritten'
    return { existing: [], undecided: [], unwritten: [], ...Object.groupBy(byAge, kindOf) }
  })
}

/** The jobs of `existing` are unfinished or have an outcome. Those of `undecided` are part of an open transaction. */
async function jobsOfHolders(broker: CustomIdDeps, queue: QueueName, holders: readonly Holder[]) {
  const [existing, undecided] = [new Set<Holder>(), new Set<Holder>()]
  for (const [partition, own] of Map.groupBy(holders, (holder) => holder.partition)) {
    const place = await placeOf(broker, { ...queue, partition })
    const { name: topic, topicId } = place.source
    // The search follows the direction in which a record moves.
    const delayed = own.filter(({ offset, token }) => offset === undefined && isDelayedToken(token))
    await mapConcurrently(delayed, CONCURRENT_LOOKUPS, async (holder) => {
      const { isFound } = await broker.schedules.findJob({ topic, topicId, token: holder.token, delivers: false, needsDedupe: true })
      if (isFound) existing.add(holder)
    })
    const rest = own.filter((holder) => !existing.has(holder))
    const unread = rest.filter(({ offset }) => offset === undefined).map(({ token }) => token)
    const found = await broker.queues.search.findRecent(place, unread)
    const located = rest.flatMap((holder) => {
      const where = holder.offset ?? found.get(holder.token)
      if (where === 'waiting') undecided.add(holder)
      return typeof where === 'number' ? { holder, offset: where } : []
    })
    for (const some of chunksOf(located, DESCRIBED_JOBS_MAX))
      for (const holder of await stillHolding(broker, place, some)) existing.add(holder)
  }
  return { existing, undecided }
}

async function stillHolding(
  broker: CustomIdDeps,
  { source, queueId }: QueuePlace,
  located: readonly { readonly holder: Holder; readonly offset: number }[],
): Promise<Holder[]> {
  const { group, partition } = queueId
  const offsets = located.map(({ offset }) => offset)
  const statuses = await broker.queues.jobs.describeNow({ topic: source.name, group, partition }, { offsets })
  const byOffset = new Map(statuses.map((status) => [status.offset, status]))
  const holding: Holder[] = []
  for (const { holder, offset } of located) {
    const status = byOffset.get(offset)
    if (status === undefined || hasFreedId(status) || (status.tokenHash ?? hashOfToken(holder.token)) !== hashOfToken(holder.token))
      continue
    // The queue finds out about an unclean election only when it next serves a worker.
    const mayBeLost =
      holder.offset !== undefined && !isFinal(status) && holder.leaderEpoch < (source.partitions[partition]?.leaderEpoch ?? 0)
    if (!mayBeLost || !(await isRecordLost(broker, source, { partition, offset }, holder.leaderEpoch))) holding.push(holder)
  }
  return holding
}

async function changeIds(broker: CustomIdDeps, { source, queueId }: QueuePlace, change: IdChange): Promise<readonly Holder[]> {
  const { lookups = [], announces = false, added = [], removed = [], waived = [] } = change
  const claims = {
    lookups: Buffer.concat(lookups),
    added: Buffer.concat(added),
    removed: Buffer.concat(removed),
    waived: Buffer.concat(waived),
  }
  const request = { group: queueId.group, topic: source.name, topicId: source.topicId, announces, ...claims }
  return (await callCoordinator(broker, optionsQueueOf(queueId), 'QueueCoordinator/ChangeIds', request)).holders
}
