/** Mirror administration: create, update, pause, resume and delete. */
import { isDeepStrictEqual } from 'node:util'
import { checkAllNodesSupport } from '../../../controller/metadata/feature-levels.ts'
import { checkpointOf, type StoredMirror } from '../../../controller/metadata/mirror-state.ts'
import { skippedBy } from '../../../controller/metadata/mirrors.ts'
import type { MirrorSettings } from '../../../protocol/gen/tidemark/v1/mirror_types.ts'
import type {
  CreateMirrorRequest,
  CreateMirrorResponse,
  ResumeMirrorRequest,
  ResumeMirrorResponse,
  UpdateMirrorRequest,
} from '../../../protocol/gen/tidemark/v1/mirrors.ts'
import { CLUSTER_NAME } from '../../access/access.ts'
import { ownerOf } from '../../access/owner-access.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { invalidRequest } from '../../limits/request-checks.ts'
import { retryOnConflict } from '../../membership/retry-on-conflict.ts'
import { planMirror } from '../plan.ts'
import { alterMirror, type MirrorRequest, withLink } from '../services.ts'
import { checkSettings } from '../settings.ts'
import { sourceError } from '../source.ts'
import { summarize } from '../summaries.ts'
import { createWithTopics, nameConflicts, selectedTopics, syncTopics } from '../sync/topics.ts'
import { collectReports, existingMirror, type MirrorDeps } from './nodes.ts'

/** Authorizes an administrator, and updates the metadata. Call it again after a long step, because permissions can be revoked. */
export async function beginChange({ access }: RequestContext, broker: MirrorDeps): Promise<void> {
  broker.checkServing()
  access.check('alter', 'cluster', CLUSTER_NAME)
  await broker.catchUp.requireSync()
}

export async function createMirror(
  context: RequestContext,
  broker: MirrorDeps,
  request: CreateMirrorRequest,
): Promise<CreateMirrorResponse> {
  const { name, dryRun, paused = false, settings = {} } = request
  await beginChange(context, broker)
  if (!/^\w[\w.-]{0,99}$/.test(name))
    throw invalidRequest('the name of a mirror must have 1 to 100 letters, digits, dots, hyphens or underscores')
  checkSettings(settings)
  const existing = broker.view.image.mirrors.get(name)
  if (existing !== undefined && !isDeepStrictEqual(givenIn(existing.settings), givenIn(settings)))
    throw invalidRequest(`mirror ${name} already exists with different settings`, 'MIRROR_ALREADY_EXISTS')
  if (existing !== undefined && !dryRun) return { created: false, topics: [], groups: [], usersToCreate: [], problems: [], warnings: [] }
  const state = { sourceClusterId: '', paused, promoted: false, promotedTopics: [], accessKeys: [] }
  const draft = existing ?? { name, mirrorId: broker.runtime.random.bytes(8).toString('hex'), settings, ...ownerOf(context), ...state }
  return withLink(broker, draft, async (link) => {
    const { clusterId } = link.cluster
    if (clusterId === broker.view.image.clusterId) throw invalidRequest(`cannot create mirror ${name}: its source is this cluster`)
    const plan = await planMirror(link)
    if (dryRun) return { ...plan, created: false }
    await beginChange(context, broker)
    const conflicts = nameConflicts(link, selectedTopics(link))
    if (conflicts.length > 0) throw invalidRequest(summarize(conflicts), 'TOPIC_ALREADY_EXISTS')
    if (plan.problems.length > 0) throw sourceError(`cannot create mirror ${name}: ${summarize(plan.problems)}`)
    await createWithTopics(link, () => beginChange(context, broker))
    // The mirror exists now. It retries the topics that fail here, and reports them in its warnings.
    await syncTopics(link, 'new').catch(() => {})
    await collectReports(broker, name)
    return { ...plan, created: true }
  })
}

export function updateMirror(context: RequestContext, broker: MirrorDeps, { name, settings }: UpdateMirrorRequest): Promise<void> {
  return redefine(context, broker, name, async (before) => {
    const after = { ...before, settings: { ...before.settings, ...givenIn(settings) }, ...ownerOf(context) }
    checkSettings(after.settings)
    if (settings?.source !== undefined) await withLink(broker, after, () => beginChange(context, broker))
    return after
  })
}

export function pauseMirror(context: RequestContext, broker: MirrorDeps, { name }: MirrorRequest): Promise<void> {
  return redefine(context, broker, name, async (before) => ({ ...before, paused: true }))
}

export async function resumeMirror(
  context: RequestContext,
  broker: MirrorDeps,
  { name, ...resumption }: ResumeMirrorRequest,
): Promise<ResumeMirrorResponse> {
  await beginChange(context, broker)
  if (resumption.gaps.length > 0) checkAllNodesSupport(broker.view.image, 'confirmed-gaps')
  const skipped = skippedBy(broker.view.image, name, resumption)
  await alterMirror(broker, existingMirror(broker, name), { $case: 'resumption', value: resumption })
  for (const [topic, partitions] of skipped)
    for (const partition of partitions) {
      const [cause] = checkpointOf(topic, partition).blocked.split(';')
      broker.runtime.log.warn('mirror.skipped', { mirror: name, topic: topic.name, partition, cause })
    }
  return { supportsGaps: true }
}

export function deleteMirror(context: RequestContext, broker: MirrorDeps, { name }: MirrorRequest): Promise<void> {
  return redefine(context, broker, name, async () => undefined)
}

/** Resolves when every node that responds has applied the change. */
async function redefine(
  context: RequestContext,
  broker: MirrorDeps,
  name: string,
  change: (before: StoredMirror) => Promise<StoredMirror | undefined>,
): Promise<void> {
  await retryOnConflict(async () => {
    await beginChange(context, broker)
    const before = existingMirror(broker, name)
    await alterMirror(broker, before, { $case: 'definition', value: { before, after: await change(before) } })
  })
  await collectReports(broker, name)
}

export function givenIn(settings: MirrorSettings = {}): MirrorSettings {
  return Object.fromEntries(Object.entries(settings).filter(([, value]) => value !== undefined))
}
