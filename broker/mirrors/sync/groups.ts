/** Copies committed offsets. Each node handles the groups that it coordinates, so the check for local members is atomic with the write. */
import { checkpointOf, isCopying, type MirrorTopic, topicsOfMirror } from '../../../controller/metadata/mirror-state.ts'
import { resourceOfGroup } from '../../../controller/metadata/named-resources.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import type { MirrorWarning } from '../../../protocol/gen/tidemark/v1/mirror_nodes.ts'
import { groupIdProblem } from '../../../protocol/naming/names.ts'
import { mapConcurrently } from '../../../runtime/concurrently.ts'
import type { LiveGroup } from '../../groups/live-group.ts'
import { commitOffsets, resetOffsets } from '../../groups/offsets.ts'
import { checkGroupGrowth, checkGroupLimit } from '../../groups/operations/group-limit.ts'
import { offsetsContext } from '../../groups/operations/groups.ts'
import { type PartitionKey, partitionKey, topicIdOf } from '../../groups/partition-keys.ts'
import { lookUpPositions } from '../../records/log-positions.ts'
import { THIS_NODE } from '../../records/router.ts'
import type { Link, MirrorServices } from '../services.ts'
import { selector } from '../settings.ts'
import { sourceError } from '../source.ts'
import { firstAndCount } from '../summaries.ts'
import { type Commit, hasMoved, movedProblems, observeActivity } from './moved-groups.ts'

export interface SourceGroup {
  readonly group: string
  readonly protocol: string
  readonly brokerId: number
}

/** How long to wait for a coordinator that is still loading, as it is in a new cluster. */
const LOADING_MS = 3000

type Mode = 'periodic' | 'final' | 'compare'

/** The selected groups. An unreachable broker is reported in `errors`, so that it does not delay the groups of the others. */
export async function listSourceGroups({ source, cluster, mirror }: Link): Promise<{ groups: SourceGroup[]; errors: string[] }> {
  const matches = selector(mirror.settings?.groups)
  const results = await Promise.allSettled(
    cluster.brokers.map(async (brokerId) => (await (await source.broker(brokerId)).groups()).map((one) => ({ ...one, brokerId }))),
  )
  return {
    groups: results.flatMap((result) => (result.status === 'fulfilled' ? result.value : [])).filter(({ group }) => matches(group)),
    errors: results.flatMap((result) => (result.status === 'rejected' ? [TidemarkError.from(result.reason).message] : [])),
  }
}

/** The periodic copy. */
export async function copyGroups(link: Link): Promise<MirrorWarning[]> {
  const problems = await syncGroups(link, topicsOfMirror(link.broker.view.image, link.mirror.name).filter(isCopying), 'periodic')
  return problems.slice(0, 10).map((message) => ({ topic: '', message }))
}

/** Returns the errors and, for `compare`, the differences. A `final` copy fails while an offset is part of an open transaction. */
export async function syncGroups(link: Link, topics: readonly MirrorTopic[], mode: Mode): Promise<string[]> {
  const { broker, source } = link
  if (topics.length === 0) return []
  const { groups: all, errors: problems } = await listSourceGroups(link)
  if (problems.length === 0) problems.push(...(await findDeniedGroups(link, topics, all)))
  if (all.length > 0) await broker.groups.topic.ensure()
  const groups = all.filter(
    ({ group, protocol }) => protocol !== 'share' && broker.groups.topic.partitionOf(group)?.metadata.leader === broker.config.nodeId,
  )
  if (groups.length === 0) return problems
  const [ends, ids] = [await readEnds(broker, topics), new Map(topics.map(({ name, topicId }) => [name, topicId]))]
  // If a topic is still mirrored after this, `ends` includes no records of local producers.
  await broker.catchUp.requireSync()
  const commitsByGroup = new Map<string, Commit[]>()
  const read = async ({ group, brokerId }: SourceGroup): Promise<void> => {
    const offsets = await (await source.broker(brokerId)).groupOffsets(group, mode === 'final')
    const commits = offsets.flatMap(({ topic, partition, offset, metadata, error }): Commit[] => {
      const topicId = ids.get(topic)
      const [key, isKnown] = [partitionKey(topicId ?? '', partition), topicId !== undefined]
      const end = ends.get(key)
      if (isKnown && error !== undefined) throw sourceError(`the source returned ${error}`)
      if (TidemarkError.is(end) && mode !== 'periodic') throw end
      if (typeof end !== 'number' || offset < 0) return []
      return [
        {
          key,
          topic,
          topicId,
          partition,
          offset: Math.min(offset, end),
          sourceOffset: offset,
          metadata,
          leaderEpoch: -1,
          assignedEpoch: 0,
        },
      ]
    })
    if (commits.length > 0) commitsByGroup.set(group, commits)
  }
  const reportFor = (group: string) => (error: unknown) => problems.push(`cannot copy group ${group}: ${TidemarkError.from(error).message}`)
  await mapConcurrently(groups, 8, (one) => read(one).catch(reportFor(one.group)))
  if (commitsByGroup.size === 0) return problems
  // Only metadata that is newer than the offsets shows whether they refer to the copied history.
  const current = { ...link, cluster: await source.describe() }
  const { clock } = broker.runtime
  const retryUntilMs = clock.monotonic() + LOADING_MS
  await mapConcurrently([...commitsByGroup], 8, ([group, commits]) =>
    broker.router
      .retry(THIS_NODE, retryUntilMs - clock.monotonic(), () => applyCommits(current, group, commits, mode))
      .then((found) => problems.push(...found), reportFor(group)),
  )
  return problems
}

/** The source lists neither deleted groups nor those that the user may not describe. Only a request for their offsets distinguishes them. */
async function findDeniedGroups(link: Link, topics: readonly MirrorTopic[], listed: readonly SourceGroup[]): Promise<string[]> {
  const { broker, source, cluster, mirror } = link
  const matches = selector(mirror.settings?.groups)
  const [names, ids] = [new Set(listed.map(({ group }) => group)), new Set(topics.map(({ topicId }) => topicId))]
  const unlisted = broker.groups
    .shards()
    .flatMap((shard) => [...shard.entities.values()].map(({ state }) => state))
    .filter(({ group }) => !names.has(group) && matches(group))
    .filter(({ offsets }) => [...offsets].some(([key, { isMirrored }]) => isMirrored === true && ids.has(topicIdOf(key))))
  const denied: string[] = []
  await mapConcurrently(unlisted, 8, async ({ group }) => {
    if (await (await source.broker(cluster.brokers[0] as number)).isGroupDenied(group)) denied.push(group)
  })
  if (denied.length === 0) return []
  return [
    `cannot copy group ${firstAndCount(denied.sort())}: the source denies describe on the group; grant it, or omit the group from --groups`,
  ]
}

/** The offsets that each selected group and queue has in `topics` at the source, as text for comparison. */
export async function readSourcePositions(link: Link, topics: readonly MirrorTopic[]): Promise<Map<string, string>> {
  const [{ groups, errors }, names] = [await listSourceGroups(link), new Set(topics.map(({ name }) => name))]
  if (errors[0] !== undefined) throw sourceError(errors[0])
  const positions = new Map<string, string>()
  await mapConcurrently(groups, 8, async ({ group, protocol, brokerId }) => {
    const [broker, isQueue] = [await link.source.broker(brokerId), protocol === 'share']
    const offsets = await (isQueue ? broker.queueOffsets(group) : broker.groupOffsets(group, false))
    const texts = offsets.flatMap(({ topic, partition, offset }) => (names.has(topic) ? `${topic} ${partition} ${offset}` : []))
    if (texts.length > 0) positions.set(`${isQueue ? 'queue' : 'group'} ${group}`, texts.sort().join())
  })
  return positions
}

async function applyCommits(link: Link, group: string, commits: readonly Commit[], mode: Mode): Promise<string[]> {
  const { broker } = link
  const user = resourceOfGroup(broker.view.image, group)
  const problem = groupIdProblem(group) ?? (user && `a local ${user} has this name`)
  if (problem !== undefined) throw new TidemarkError('INVALID_GROUP_ID', problem)
  return (await broker.groups.shardOf(group)).change<string[]>(group, (live) => {
    const { state } = live
    const { moved = [], replaceable = [] } = Object.groupBy(
      commits.filter((commit) => refersToCopy(link, commit)),
      (commit) => (hasMoved(live, commit) ? 'moved' : 'replaceable'),
    )
    // A promotion has its own check that the groups are idle.
    const conflicts = movedProblems(live, moved, mode !== 'final' && observeActivity(live, moved, broker.runtime.clock.monotonic()))
    const partitions = replaceable.filter((commit) => mode === 'compare' || isValidated(link, commit))
    if (mode === 'final' && partitions.length < replaceable.length)
      return { records: [], respond: () => [`cannot copy group ${group}: a leader has just changed at the source`] }
    if (mode === 'compare' || partitions.length === 0) {
      const differences = partitions.flatMap(({ key, topic, partition, offset }) => {
        const local = state.offsets.get(key)?.offset
        return local === offset
          ? []
          : [`group ${group} has ${local === undefined ? 'no offset' : `offset ${local}`} in ${topic}-${partition}, expected ${offset}`]
      })
      return { records: [], respond: () => [...conflicts, ...differences] }
    }
    if (state.epoch === 0) checkGroupLimit(broker, group)
    const { records, results } = commitOffsets(
      state,
      { memberId: '', instanceId: '', partitions, mayGoBack: true },
      offsetsContext(broker, state),
    )
    checkGroupGrowth(broker, state, records)
    return {
      records: records.map((record) =>
        record.kind === 'offset' && record.value ? { ...record, value: { ...record.value, isMirrored: true } } : record,
      ),
      respond: () =>
        conflicts.concat(results.flatMap(({ error }) => (error === undefined ? [] : [`cannot copy group ${group}: ${error.message}`]))),
    }
  })
}

function refersToCopy({ broker, cluster, signal }: Link, { topic, partition }: Commit): boolean {
  const { mirror } = broker.view.image.topics.get(topic) ?? {}
  // The offsets of a diverged source refer to other records.
  const isSameLog =
    !mirror?.checkpoints[partition]?.blocked && (!mirror?.sourceTopicId || mirror.sourceTopicId === cluster.topics.get(topic)?.topicId)
  return isSameLog && isCopying({ mirror }) && !signal.aborted
}

/** An election at the source can replace records, and only the local leader detects that. It saves the new epoch once it has checked. */
function isValidated({ broker, cluster }: Link, { topic, partition }: Commit): boolean {
  const { sourceEpoch } = checkpointOf(broker.view.image.topics.get(topic) ?? {}, partition)
  return sourceEpoch < 0 || sourceEpoch === cluster.topics.get(topic)?.partitions[partition]?.epoch
}

/** Lowers the committed offsets that are beyond the end of a copy, because their groups would skip the first local records. */
export async function lowerOffsets(broker: MirrorServices, topics: readonly MirrorTopic[]): Promise<void> {
  const ends = await readEnds(broker, topics)
  const beyondEnd = ({ state }: LiveGroup) =>
    [...state.offsets].flatMap(([key, { topic, offset, metadata }]) => {
      const end = ends.get(key)
      if (TidemarkError.is(end)) throw end
      return end !== undefined && offset > end ? [[key, { topic, offset: end, metadata }] as const] : []
    })
  for (const shard of broker.groups.shards()) {
    for (const { state } of [...shard.entities.values()].filter((live) => beyondEnd(live).length > 0))
      await shard.change(state.group, (live) => ({
        records: resetOffsets(live.state, new Map(beyondEnd(live)), offsetsContext(broker, live.state)),
        respond: () => undefined,
      }))
  }
}

/** The local high watermarks. */
async function readEnds(
  broker: MirrorServices,
  topics: readonly MirrorTopic[],
): Promise<Map<PartitionKey, number | TidemarkError | undefined>> {
  const queries = topics.flatMap(({ name, topicId, partitions }) =>
    partitions.map((_, partition) => ({
      key: partitionKey(topicId, partition),
      topic: name,
      partition,
      target: { kind: 'latest' } as const,
    })),
  )
  const ends = (await lookUpPositions(broker, queries)).map((position) => (TidemarkError.is(position) ? position : position.highWatermark))
  return new Map(queries.map(({ key }, at) => [key, ends[at]]))
}
