/**
 * Counts, lists and cancels delayed records.
 *
 * Every shard of `__scheduled` is queried. A topic's new delayed records all go to one shard, but records that schedules wrote, or that
 * earlier versions stored, may be in any shard. If a shard is unavailable, the request fails instead of returning a partial result.
 */
import { allNodesSupport, checkAllNodesSupport } from '../../../controller/metadata/feature-levels.ts'
import { TidemarkError, withOutcome } from '../../../protocol/errors.ts'
import type {
  CancelDelayedRecordsRequest,
  CancelDelayedRecordsResponse,
  CountDelayedRecordsRequest,
  CountDelayedRecordsResponse,
  DelayedRecordCount,
  DelayedRecordFilter,
  ListDelayedRecordsRequest,
  ListDelayedRecordsResponse,
} from '../../../protocol/gen/tidemark/v1/schedules.ts'
import { SCHEDULED_TOPIC } from '../../../protocol/naming/internal-topics.ts'
import { isoOf } from '../../../protocol/text/times.ts'
import type { AclOperation, Permission } from '../../access/access.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { visibleTo } from '../../access/topic-visibility.ts'
import { invalidRequest } from '../../limits/request-checks.ts'
import type { NodeServices } from '../../membership/services.ts'
import type { Sent } from '../../records/method.ts'
import { formatBounds, parseBounds } from '../delayed-bounds.ts'
import { formatId, parseId } from '../delayed-id.ts'
import { mergePages } from '../delayed-pages.ts'
import type { ScheduleShard } from '../schedule-shard.ts'
import type { Schedules } from '../schedules.ts'
import { cancelInShard, listInShard } from '../shard-queries.ts'
import { topicOf } from './delayed-records.ts'

export type DelayedAdminDeps = Pick<NodeServices, 'catchUp' | 'checkServing' | 'view'> & {
  readonly schedules: Schedules
}

const PAGE_RECORDS_DEFAULT = 100
const PAGE_RECORDS_MAX = 1000
const IDS_MAX = 1000

export async function countDelayedRecords(
  context: RequestContext,
  broker: DelayedAdminDeps,
  { topic, shard: onlyShard }: CountDelayedRecordsRequest,
): Promise<CountDelayedRecordsResponse> {
  broker.checkServing()
  const { permissions, topicId } =
    topic === '' ? { permissions: [], topicId: undefined } : await authorized(context, broker, 'describe', topic)
  const responses = await Promise.all(
    (await shardsOf(broker, onlyShard)).map((shard) =>
      broker.schedules.atShard(
        context,
        shard,
        'Schedules/CountDelayedRecords',
        { topic, shard },
        {
          permissions,
          local: async (localShard) => ({ topics: await countsIn(broker, localShard, topicId) }),
        },
      ),
    ),
  )
  const totals = new Map<string, DelayedRecordCount>(topic === '' ? [] : [[topic, { topic, waiting: 0, due: 0 }]])
  const isVisible = visibleTo(context.access)
  for (const count of responses.flatMap(({ topics }) => topics).filter((one) => isVisible(one.topic))) {
    const { waiting = 0, due = 0 } = totals.get(count.topic) ?? {}
    totals.set(count.topic, { topic: count.topic, waiting: waiting + count.waiting, due: due + count.due })
  }
  return { topics: [...totals.values()].sort((a, b) => (a.topic < b.topic ? -1 : 1)) }
}

export async function listDelayedRecords(
  context: RequestContext,
  broker: DelayedAdminDeps,
  request: ListDelayedRecordsRequest,
): Promise<Sent<ListDelayedRecordsResponse>> {
  broker.checkServing()
  const { permissions, topicId } = await authorized(context, broker, 'read', request.topic)
  const limit = request.limit || PAGE_RECORDS_DEFAULT
  if (limit > PAGE_RECORDS_MAX) throw invalidRequest(`the page limit is ${limit}, at most ${PAGE_RECORDS_MAX} is allowed`, 'LIMIT_EXCEEDED')
  const query = { topicId, filter: checkedFilter(request.filter), cursor: request.cursor === '' ? undefined : parseId(request.cursor) }
  const pages = await Promise.all(
    (await shardsOf(broker, request.shard)).map((shard) =>
      broker.schedules.atShard(
        context,
        shard,
        'Schedules/ListDelayedRecords',
        { ...request, shard },
        {
          permissions,
          local: (localShard) => listInShard(localShard, { ...query, shard }, limit),
        },
      ),
    ),
  )
  return mergePages(pages, limit)
}

/**
 * Cancels delayed records, one shard after the other. If a shard has more matching records than one request may cancel, stops there and
 * returns a cursor for the next request.
 */
export async function cancelDelayedRecords(
  context: RequestContext,
  broker: DelayedAdminDeps,
  request: CancelDelayedRecordsRequest,
): Promise<CancelDelayedRecordsResponse> {
  broker.checkServing()
  const { permissions, topicId } = await authorized(context, broker, 'delete', request.topic)
  const filter = checkedFilter(request.filter)
  checkSelection(request)
  const ids = [...new Map(request.ids.map(parseId).map((id) => [formatId(id), id])).values()]
  const cursor = request.cursor === '' ? undefined : parseId(request.cursor)
  if (request.bounds !== undefined) checkAllNodesSupport(broker.view.image, 'bounded-cancellations')
  const endOffsets = parseBounds(request.bounds ?? '')
  let isPreview = request.dryRun && allNodesSupport(broker.view.image, 'bounded-cancellations')
  const total = { cancelled: 0, delivering: 0, nextCursor: '', lowerBound: false }
  for (const shard of await shardsOf(broker, request.shard)) {
    const shardIds = ids.filter((id) => id.shard === shard)
    if (shard < (cursor?.shard ?? 0) || (ids.length > 0 && shardIds.length === 0)) continue
    const query = { shard, topicId, filter, cursor: cursor?.shard === shard ? cursor : undefined }
    const forwarded = { ...request, shard, cursor: query.cursor === undefined ? '' : request.cursor }
    const step = await broker.schedules
      .atShard(context, shard, 'Schedules/CancelDelayedRecords', forwarded, {
        kind: request.dryRun ? 'read' : 'idempotent',
        permissions,
        local: async (localShard) => {
          const endOffset = endOffsets.get(shard) ?? (await defaultEndOffset(request, localShard, topicId))
          const result = await cancelInShard(localShard, { ...query, endOffset }, shardIds, request.dryRun)
          return { ...result, ...(isPreview && { bounds: formatBounds(new Map([[shard, endOffset]])) }) }
        },
        onIndeterminate: () => {
          total.lowerBound = !request.dryRun
        },
      })
      .catch((error: unknown) => {
        const isPartial = !request.dryRun && (total.cancelled > 0 || total.lowerBound)
        throw isPartial ? withOutcome(TidemarkError.from(error), 'indeterminate') : error
      })
    total.cancelled += step.cancelled
    total.delivering += step.delivering
    total.nextCursor = step.nextCursor
    isPreview &&= step.bounds !== undefined
    for (const entry of parseBounds(step.bounds ?? '')) endOffsets.set(...entry)
    if (step.nextCursor !== '') break
  }
  return { ...total, ...(isPreview && { bounds: formatBounds(endOffsets) }) }
}

/** Where the selection ends in a shard for which the request has no bound. A confirmed request leaves out what its dry run did not reach. */
async function defaultEndOffset({ dryRun, bounds }: CancelDelayedRecordsRequest, shard: ScheduleShard, topicId: string): Promise<number> {
  if (dryRun) return shard.previewEnd(topicId)
  return bounds === undefined ? Number.POSITIVE_INFINITY : 0
}

/**
 * Authorizes the caller for the topic and returns its id. The permission is checked before the lookup, so that the error does not reveal
 * whether the topic exists.
 */
async function authorized(
  { access }: RequestContext,
  broker: DelayedAdminDeps,
  operation: AclOperation,
  topic: string,
): Promise<{ readonly permissions: readonly Permission[]; readonly topicId: string }> {
  access.check(operation, 'topic', topic)
  const { topicId } = await topicOf(broker, { topic, topicId: undefined })
  return { permissions: [[operation, 'topic', topic]], topicId }
}

async function shardsOf(broker: DelayedAdminDeps, onlyShard: number | undefined): Promise<number[]> {
  const count = await broker.schedules.shardCount()
  if (onlyShard === undefined) return Array.from({ length: count }, (_, shard) => shard)
  if (onlyShard >= count) throw invalidRequest(`${SCHEDULED_TOPIC} has no partition ${onlyShard}`)
  return [onlyShard]
}

/** Returns the shard's record counts per topic. Omits deleted topics, whose records stay in the shard until they are due. */
async function countsIn({ view }: DelayedAdminDeps, shard: ScheduleShard, onlyTopicId: string | undefined): Promise<DelayedRecordCount[]> {
  await shard.settle(onlyTopicId)
  return [...shard.checkActive().counts].flatMap(([topicId, { waiting, due }]) => {
    const topic = view.image.topicNamesById.get(topicId)
    return topic === undefined || waiting + due === 0 || (onlyTopicId ?? topicId) !== topicId ? [] : [{ topic, waiting, due }]
  })
}

function checkedFilter(filter: DelayedRecordFilter = {}): DelayedRecordFilter {
  const { dueFromMs, dueBeforeMs } = filter
  if (dueFromMs !== undefined && dueBeforeMs !== undefined && dueFromMs >= dueBeforeMs)
    throw invalidRequest(`the due time range from ${isoOf(dueFromMs)} to before ${isoOf(dueBeforeMs)} is empty`)
  return filter
}

/**
 * Throws unless the request selects records in exactly one way: by ids, by a filter, or with `all`. An empty selection is an error, so that
 * a missing argument cannot cancel every record.
 */
function checkSelection({ ids, filter = {}, all }: CancelDelayedRecordsRequest): void {
  const hasFilter = Object.values(filter).some((value) => value !== undefined)
  if ([ids.length > 0, hasFilter, all].filter(Boolean).length !== 1)
    throw invalidRequest('select the delayed records to cancel in exactly one way: by ids, by a filter (key, due time), or with `all`')
  if (ids.length > IDS_MAX) throw invalidRequest(`${ids.length} ids in one request, at most ${IDS_MAX} are allowed`, 'LIMIT_EXCEEDED')
}
