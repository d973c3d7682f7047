/** Describes mirrors from the metadata and the reports of the leaders. */
import { checkpointOf, type MirrorTopic, type StoredMirror, topicsOfMirror } from '../../../controller/metadata/mirror-state.ts'
import { sortedByName } from '../../../controller/metadata/named-resources.ts'
import type {
  ListMirrorsRequest,
  ListMirrorsResponse,
  MirrorDescription,
  MirrorPartition,
} from '../../../protocol/gen/tidemark/v1/mirrors.ts'
import { CLUSTER_NAME } from '../../access/access.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { type TopicFilter, visibleTo } from '../../access/topic-visibility.ts'
import { ownerProblem, withoutSecrets } from '../settings.ts'
import { collectReports, existingMirror, type MirrorDeps } from './nodes.ts'

/** An empty name selects all mirrors. */
export async function listMirrors(
  { access }: RequestContext,
  broker: MirrorDeps,
  { name }: ListMirrorsRequest,
): Promise<ListMirrorsResponse> {
  broker.checkServing()
  access.check('describe', 'cluster', CLUSTER_NAME)
  await broker.catchUp.sync()
  const selected = name === '' ? sortedByName(broker.view.image.mirrors).map(([, mirror]) => mirror) : [existingMirror(broker, name)]
  return { mirrors: await Promise.all(selected.map((mirror) => describeMirror(broker, mirror, visibleTo(access)))) }
}

export async function describeMirror(broker: MirrorDeps, mirror: StoredMirror, isVisible: TopicFilter): Promise<MirrorDescription> {
  const { name, settings, sourceClusterId, owner, paused, promoted } = mirror
  const reports = await collectReports(broker, name)
  const reported = new Map(reports.flatMap((report) => report.partitions).map((one) => [`${one.topic}-${one.partition}`, one]))
  const topics = topicsOfMirror(broker.view.image, name)
  const problem = ownerProblem(broker.guard, mirror)
  const partitions = topics
    .filter((topic) => isVisible(topic.name))
    .flatMap((topic) => topic.partitions.map((_, at) => reported.get(`${topic.name}-${at}`) ?? fromMetadata(topic, at, broker.time.now())))
    .map((one) => (problem !== undefined && one.state === 'copying' ? { ...one, state: 'blocked', error: problem } : one))
  // A warning about the whole mirror can quote an error that names any of its topics.
  const seesAll = topics.every((topic) => isVisible(topic.name))
  const warnings = reports.flatMap((report) => report.warnings).filter(({ topic }) => (topic === '' ? seesAll : isVisible(topic)))
  const isBlocked = problem !== undefined || partitions.some(({ state }) => state === 'blocked' || state === 'stopped')
  const known = partitions.reduce((sum, one) => sum + (one.lag ?? Number.NaN), 0)
  // A partition with an error reports its last known lag, which does not show that the mirror has caught up.
  const lag = known === 0 && partitions.some(({ error }) => error !== undefined) ? Number.NaN : known
  const remainingMs = Math.max(0, ...reports.map((report) => report.remainingMs ?? Number.NaN))
  const activeState = isBlocked ? 'blocked' : 'running'
  return {
    name,
    settings: withoutSecrets(settings),
    sourceClusterId,
    owner,
    state: promoted ? 'promoted' : paused ? 'paused' : activeState,
    partitions,
    warnings: [...(problem === undefined ? [] : [problem]), ...new Set(warnings.map(({ message }) => message))],
    lag: Number.isSafeInteger(lag) ? lag : undefined,
    lagMs: partitions.reduce((max, { lagMs }) => Math.max(max, lagMs), 0),
    remainingMs: Number.isNaN(lag + remainingMs) ? undefined : remainingMs,
  }
}

function fromMetadata(metadata: MirrorTopic, partition: number, nowMs: number): MirrorPartition {
  const {
    name: topic,
    mirror: { ends, stopped },
  } = metadata
  if (ends.length > 0) return { topic, partition, state: 'promoted', endOffset: ends[partition]?.endOffset ?? 0, lag: 0, lagMs: 0 }
  const { blocked, syncedMs, isSkippable } = checkpointOf(metadata, partition)
  const lagMs = syncedMs === 0 ? 0 : Math.max(0, Math.round(nowMs - syncedMs))
  if (stopped)
    return { topic, partition, state: 'stopped', lagMs, error: 'a forced promotion is unfinished; repeat it, or resume the mirror' }
  return { topic, partition, state: blocked === '' ? 'copying' : 'blocked', lagMs, error: blocked || undefined, isSkippable }
}
