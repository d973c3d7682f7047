/** Planned and forced promotion. Both end in one metadata change, which stores the result, so that a retry returns it too. */
import { checkpointOf, isMirrored, type MirrorTopic, type StoredMirror, topicsOfMirror } from '../../../controller/metadata/mirror-state.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import type { PromotedPartition } from '../../../protocol/gen/tidemark/v1/mirror_types.ts'
import type { PromoteMirrorRequest, PromoteMirrorResponse } from '../../../protocol/gen/tidemark/v1/mirrors.ts'
import { sleep } from '../../../protocol/retry.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { visibleTo } from '../../access/topic-visibility.ts'
import { invalidRequest } from '../../limits/request-checks.ts'
import { alterMirror, type Link, withLink } from '../services.ts'
import { ownerProblem } from '../settings.ts'
import { checkNotHidden, readOffsets } from '../source.ts'
import { summarize } from '../summaries.ts'
import { syncAccess } from '../sync/access.ts'
import { readSourcePositions } from '../sync/groups.ts'
import { copyQueues } from '../sync/queues.ts'
import { syncSchemas } from '../sync/schemas.ts'
import { syncTopics } from '../sync/topics.ts'
import { describeMirror } from './describe.ts'
import { beginChange } from './mirrors.ts'
import { collectEnds, collectReports, existingMirror, type MirrorDeps, onCoordinators } from './nodes.ts'

/** The source counts as idle if its partitions do not grow for this long. */
const QUIET_MS = 2000

interface Prepared {
  readonly topics: readonly MirrorTopic[]
  readonly ends: PromotedPartition[]
}

export async function promoteMirror(
  context: RequestContext,
  broker: MirrorDeps,
  request: PromoteMirrorRequest,
): Promise<PromoteMirrorResponse> {
  const { name, force } = request
  const isWhole = request.topics.length === 0
  await broker.router.retry(context, broker.router.failoverMs, async () => {
    await beginChange(context, broker)
    const mirror = existingMirror(broker, name)
    if (isWhole ? mirror.promoted : !requestedTopics(broker, request).some(isMirrored)) return
    // The controller refuses a topic that is added after this check, and the retry then ends here.
    refuseIf(name, unexpectedTopics(context, broker, request))
    if (!force) refuseIf(name, [mirror.paused ? 'it is paused' : ownerProblem(broker.guard, mirror)])
    const { topics, ends } = await (force
      ? stop(broker, mirror, request)
      : withLink(broker, mirror, (link) => drain(broker, link, request)).catch((error: unknown) => {
          const { code, message } = TidemarkError.from(error)
          if (code === 'MIRROR_SOURCE_FAILED') refuseIf(name, [message, 'only --force promotes without reading the source'])
          throw error
        }))
    await beginChange(context, broker)
    context.signal.throwIfAborted()
    await alterMirror(broker, mirror, {
      $case: 'promotion',
      value: { topicIds: topics.map(({ topicId }) => topicId), ends, isWhole, isForced: force },
    })
  })
  await collectReports(broker, name)
  const isVisible = visibleTo(context.access)
  return { partitions: requestedTopics(broker, request).flatMap((topic) => (isVisible(topic.name) ? topic.mirror.ends : [])) }
}

function unexpectedTopics({ access }: RequestContext, broker: MirrorDeps, request: PromoteMirrorRequest): string[] {
  const [expected, isVisible] = [new Set(request.expectedTopics), visibleTo(access)]
  return requestedTopics(broker, request)
    .filter((topic) => expected.size > 0 && isMirrored(topic) && isVisible(topic.name) && !expected.has(topic.name))
    .map(({ name }) => `topic ${name} was added meanwhile`)
}

function requestedTopics({ view }: MirrorDeps, { name, topics }: PromoteMirrorRequest): MirrorTopic[] {
  const unknown = topics.find((topic) => view.image.topics.get(topic)?.mirror?.name !== name)
  if (unknown !== undefined) throw invalidRequest(`mirror ${name} has no topic ${JSON.stringify(unknown.slice(0, 300))}`)
  const names = new Set(topics)
  return topicsOfMirror(view.image, name).filter((topic) => names.size === 0 || names.has(topic.name))
}

/** Stops copying first, so that the ends are final before offsets are lowered to them. */
async function stop(broker: MirrorDeps, mirror: StoredMirror, request: PromoteMirrorRequest): Promise<Prepared> {
  const topics = requestedTopics(broker, request).filter(isMirrored)
  await alterMirror(broker, mirror, { $case: 'stop', value: { topicIds: topics.map(({ topicId }) => topicId) } })
  const ends = await collectEnds(broker, mirror.name, topics)
  await onCoordinators(broker, mirror.name, topics, 'lower')
  return { topics, ends }
}

/** Copies everything once more, and throws `MIRROR_NOT_READY` if anything could be lost. Copying continues, so a refusal needs no undo. */
async function drain(broker: MirrorDeps, link: Link, request: PromoteMirrorRequest): Promise<Prepared> {
  const { name } = request
  const isRequested = (topic: string): boolean => request.topics.length === 0 || topic === '' || request.topics.includes(topic)
  const failures = [...(await syncTopics(link, 'all')), ...(await syncAccess(link))]
  refuseIf(
    name,
    failures.map(({ topic, message }) => (isRequested(topic) ? message : undefined)),
  )
  const topics = requestedTopics(broker, request).filter(isMirrored)
  const [before, positions] = [await readSource(link, topics), await readSourcePositions(link, topics)]
  const checkIdle = async (): Promise<void> =>
    refuseIf(
      name,
      [...(await readSource(link, topics))].map(([key, { end, epoch }]) => {
        if (end !== before.get(key)?.end) return `${key} still receives records at the source`
        return epoch === before.get(key)?.epoch ? undefined : `the leader of ${key} has just changed at the source`
      }),
    )
  const [unimported] = await Promise.all([syncSchemas(link), sleep(QUIET_MS, broker.runtime.timers, link.signal)])
  refuseIf(
    name,
    unimported.map(({ message }) => message),
  )
  await checkIdle()
  const { partitions } = await describeMirror(broker, link.mirror, isRequested)
  await broker.catchUp.requireSync()
  refuseIf(
    name,
    partitions.map(({ topic, partition, endOffset = 0, lag, error }) => {
      const key = `${topic}-${partition}`
      const source = before.get(key)
      if (source === undefined) return undefined
      if (error !== undefined) return `${key}: ${error}`
      if (endOffset !== source.end) return `${key} ends at offset ${endOffset} here, and at ${source.end} at the source`
      const { sourceEpoch } = checkpointOf(broker.view.image.topics.get(topic) ?? {}, partition)
      return lag === 0 && sourceEpoch >= source.epoch ? undefined : `${key} has not been checked against the source yet`
    }),
  )
  refuseIf(name, await onCoordinators(broker, name, topics, 'copy'))
  const ends = await collectEnds(broker, name, topics)
  refuseIf(
    name,
    ends.map(({ topic, partition, endOffset, abortedTransactions }) => {
      const key = `${topic}-${partition}`
      if (abortedTransactions.length > 0) return `the copy of ${key} has an open transaction`
      return endOffset === before.get(key)?.end ? undefined : `the copy of ${key} has changed during the promotion`
    }),
  )
  refuseIf(name, await copyQueues(broker, link, topics))
  await checkGroupsIdle(link, topics, positions)
  await checkIdle()
  return { topics, ends }
}

/** Offsets are not copied after the promotion, so a group that still advances would process those records again here. */
async function checkGroupsIdle(link: Link, topics: readonly MirrorTopic[], before: ReadonlyMap<string, string>): Promise<void> {
  const active = [...(await readSourcePositions(link, topics))].filter(([group, position]) => position !== before.get(group))
  refuseIf(
    link.mirror.name,
    active.map(([group]) => `${group} still commits new offsets at the source`),
  )
}

/** Returns the end offset and leader epoch of each source partition, by name. Refuses a source with an open transaction. */
async function readSource({ source, mirror }: Link, topics: readonly MirrorTopic[]): Promise<Map<string, { end: number; epoch: number }>> {
  const cluster = await source.describe()
  await checkNotHidden(
    source,
    cluster,
    topics.map(({ name }) => name),
  )
  refuseIf(
    mirror.name,
    topics.map(({ name, partitions, mirror: { sourceTopicId } }) => {
      const found = cluster.topics.get(name)
      if (found === undefined || (sourceTopicId || found.topicId) !== found.topicId)
        return `the source has deleted topic ${name}, so only --force can promote it`
      return found.partitions.length === partitions.length ? undefined : `topic ${name} has another partition count at the source`
    }),
  )
  const partitions = topics.flatMap(({ name }) => cluster.topics.get(name)?.partitions ?? [])
  const [endOf, stableOf] = [await readOffsets(source, partitions, 'end'), await readOffsets(source, partitions, 'stable')]
  refuseIf(
    mirror.name,
    partitions.map((one) =>
      stableOf(one) < endOf(one) ? `${one.topic}-${one.partition} has an open transaction at the source` : undefined,
    ),
  )
  return new Map(partitions.map((one) => [`${one.topic}-${one.partition}`, { end: endOf(one), epoch: one.epoch }]))
}

function refuseIf(name: string, reasons: readonly (string | undefined)[]): void {
  const problems = reasons.filter((reason) => reason !== undefined)
  if (problems.length > 0) throw invalidRequest(`cannot promote mirror ${name}: ${summarize(problems)}`, 'MIRROR_NOT_READY')
}
