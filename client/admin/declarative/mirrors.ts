/** Plans the `mirrors` section. It never promotes or deletes a mirror. */
import { TidemarkError } from '../../../protocol/errors.ts'
import type { MirrorSettings } from '../../../protocol/gen/tidemark/v1/mirror_types.ts'
import type { MirrorDescription } from '../../../protocol/gen/tidemark/v1/mirrors.ts'
import { longCall } from '../long-calls.ts'
import { MirrorAdmin } from '../mirror-admin.ts'
import { createMirror } from '../mirror-calls.ts'
import { type DesiredMirror, MIRROR_DEFAULTS, visibleSettings } from './mirror-specs.ts'
import { difference, isDenial, ownerWarning, pausedDifference, type Planner, type Stage, type Step } from './planner.ts'
import type { PlannedChange } from './types.ts'

/** Also adds the topics of new mirrors to `planner.topics`, and fills `planner.mirrored`. */
export async function planMirrors(planner: Planner, desired: readonly DesiredMirror[]): Promise<Stage[]> {
  if (desired.length === 0 && !planner.hasMirroredTopics) return []
  const { mirrors } = await planner.client.call('listMirrors', { name: '' }, planner.call).catch((error: unknown) => {
    if (desired.length > 0 || !isDenial(TidemarkError.from(error).code)) throw error
    return { mirrors: [] }
  })
  for (const { name, settings } of mirrors.filter(({ state }) => state !== 'promoted')) {
    if (settings?.acls) planner.mirrored.set('acl', name)
    if (settings?.quotas) planner.mirrored.set('quota', name)
  }
  const steps: Step[] = []
  for (const mirror of desired) {
    const current = mirrors.find(({ name }) => name === mirror.name)
    if (current?.state === 'promoted') planner.warn(mirror.field, 'the mirror is promoted, so this entry is ignored')
    else steps.push(...(await stepsOf(planner, mirror, current)))
  }
  return [steps]
}

async function stepsOf(planner: Planner, desired: DesiredMirror, current: MirrorDescription | undefined): Promise<Step[]> {
  const { field, name, options, settings, paused } = desired
  const [before, isPaused] = [current?.settings, current?.state === 'paused']
  const reconnecting = sourceDifference(before, settings)
  if (before && reconnecting.length === 0 && (await secretsDiffer(planner, desired, before)))
    reconnecting.push({ field: 'credentials', to: '(changed)' })
  const [stored, wanted] = [before && visibleSettings(before), visibleSettings(settings)]
  const changed = [...reconnecting]
  for (const [key, fallback] of Object.entries(MIRROR_DEFAULTS)) {
    const value = stored?.[key] ?? fallback
    if (wanted[key] === undefined && value !== fallback)
      planner.prunes({ kind: 'mirror', name, field: key, value: String(value) }, 'to reset it, write null')
    changed.push(...difference(key, stored && value, wanted[key]))
  }
  for (const warning of current?.warnings ?? []) planner.warn(field, warning)
  planner.listPause('mirror', name, isPaused, paused)
  const pausing = pausedDifference(current && { paused: isPaused }, paused)
  if (changed.length + pausing.length === 0) return []
  const warnings = current ? (changed.length > 0 ? [ownerWarning(current.owner)] : []) : await validateCreation(planner, desired)
  if ((settings.retentionMs ?? Number.NaN) < (before?.retentionMs ?? 0)) warnings.push('can delete records that the source no longer has')
  const [admin, { call }, { from: _from, ...local }] = [new MirrorAdmin(planner.client), planner, options]
  const run = async (): Promise<void> => {
    if (current === undefined) await createMirror(planner.client, name, { ...options, ...call }, paused)
    // An update without `from` also works while the source is down.
    else if (changed.length > 0) await admin.update(name, { ...(reconnecting.length > 0 ? options : local), ...call })
    if (pausing.length > 0) await (paused ? admin.pause(name, call) : admin.resume(name, call))
  }
  return [{ changes: [{ action: current ? 'update' : 'create', kind: 'mirror', name, fields: [...changed, ...pausing], warnings }], run }]
}

function sourceDifference(before: MirrorSettings | undefined, after: MirrorSettings): PlannedChange['fields'][number][] {
  return (['brokers', 'tls', 'ca', 'cert', 'serverName', 'mechanism', 'user'] as const).flatMap((key) => {
    const [from, to] = [before, after].map((settings) => String(settings?.source?.[key] || '(none)'))
    if (from === to) return []
    return key === 'ca' || key === 'cert' ? difference(key, undefined, '(changed)') : difference(key, before && from, to)
  })
}

function dryRun({ client, call }: Planner, name: string, settings: MirrorSettings) {
  return client.call('createMirror', { name, settings, dryRun: true }, longCall(client, call.signal))
}

/** Nodes return no secrets, but a dry run compares all settings with those of the existing mirror before it contacts the source. */
async function secretsDiffer(planner: Planner, { field, name, settings }: DesiredMirror, stored: MirrorSettings): Promise<boolean> {
  const { source, schemaRegistry } = settings
  if (!(source?.password || source?.key || schemaRegistry)) return false
  if (stored.schemaRegistry && schemaRegistry === undefined) {
    planner.warn(field, 'the secrets were not compared, because schemaRegistry is omitted')
    return false
  }
  try {
    await dryRun(planner, name, { ...stored, source, schemaRegistry: stored.schemaRegistry && schemaRegistry })
  } catch (error) {
    const { code, message } = TidemarkError.from(error)
    if (code === 'MIRROR_ALREADY_EXISTS') return true
    if (isDenial(code)) planner.warn(field, `the secrets were not compared: ${message}`)
    else if (code !== 'MIRROR_SOURCE_FAILED') planner.rejected(field, error)
  }
  return false
}

/** Returns the warnings of the dry run. */
async function validateCreation(planner: Planner, { field, name, settings }: DesiredMirror): Promise<string[]> {
  const plan = await dryRun(planner, name, settings).catch((error: unknown) => planner.rejected(field, error))
  if (plan === undefined) return []
  for (const problem of plan.problems) field.fail(problem)
  for (const { name: topic, partitions } of plan.topics) {
    if (plan.problems.length === 0 && planner.topics.has(topic)) field.fail(`another entry of the configuration creates topic ${topic}`)
    planner.updateTopic(topic, { partitions })
  }
  return [...plan.warnings, ...plan.usersToCreate.map((user) => `user ${user} does not exist here`)]
}
