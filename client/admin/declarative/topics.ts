/** Plans the creation of topics, changes of their settings, and additional partitions. */
import { fromErrorDetail } from '../../../protocol/grpc/error-wire.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { ConfigScope, type TopicDescription } from '../../../protocol/gen/tidemark/v1/cluster.ts'
import type { ErrorDetail } from '../../../protocol/gen/tidemark/v1/errors.ts'
import { isCompacted, parseTopicConfig } from '../../../protocol/settings/topic-config.ts'
import { readCurrentTopic } from '../changes.ts'
import { growthWarnings, type RouteEnds } from '../growth-warnings.ts'
import { RouteAdmin } from '../route-admin.ts'
import { affectsRetention, needsArchive, retentionWarnings } from '../../../protocol/settings/retention-warnings.ts'
import { alterTopicConfigs, createTopic, growTopic } from '../topic-changes.ts'
import { inRequests } from '../../transport/transport.ts'
import { withQueueSettings } from './amqp.ts'
import { BATCH_SIZE, difference, type Planner, type Stage, type Step } from './planner.ts'
import { targetDepths, withoutNewTarget } from './target-order.ts'
import { type Alteration, normalized, planAlterations, withoutAmbiguities } from './topic-settings.ts'
import type { DesiredTopic } from './topic-specs.ts'
import { archiveEnabled, currentDefaults, currentSettings, currentTopics } from './topic-state.ts'

interface Growth {
  readonly topic: DesiredTopic
  readonly from: number
  readonly to: number
}

/** Also fills `planner.topics`, which the other planners use. */
export async function planTopics(planner: Planner, listed: readonly DesiredTopic[], listedRoutes: readonly RouteEnds[]): Promise<Stage[]> {
  const { client, call } = planner
  const current = await currentTopics(client, call)
  planner.hasMirroredTopics = current.values().some(({ mirror }) => mirror !== undefined)
  for (const { name, partitions, configs, maxMessageBytes } of current.values())
    planner.updateTopic(name, {
      partitions: partitions.length,
      isCompacted: configs['cleanup.policy']?.includes('compact'),
      maxMessageBytes,
    })
  const desired = listed.map((topic) =>
    withoutAmbiguities(planner, withQueueSettings(planner, topic, current.get(topic.name)), current.get(topic.name)),
  )
  const missing = desired.filter(({ name }) => !current.has(name))
  const hasArchive = desired.some(({ settings }) => needsArchive(settings.keys())) ? await archiveEnabled(client, call) : undefined
  const defaults = missing.some(({ settings }) => settings.keys().some(affectsRetention)) ? await currentDefaults(client, call) : {}
  const alterations = await planAlterations(planner, desired, current, hasArchive)
  const growths = desired.flatMap((topic) => growthOf(planner, topic, current.get(topic.name)) ?? [])
  const depths = targetDepths(current, [...missing.map((topic) => ({ topic, set: configsOf(topic), reset: [] })), ...alterations])
  const depthOf = (topic: DesiredTopic): number => depths.get(topic) ?? 0
  const created = new Set(missing.map(({ name }) => name))
  alterations.sort((a, b) => depthOf(a.topic) - depthOf(b.topic))
  for (const batch of inRequests(missing, BATCH_SIZE)) await validateCreations(planner, batch, created)
  for (const batch of inRequests(alterations, BATCH_SIZE)) await validateAlterations(planner, batch, created)
  for (const batch of inRequests(growths, BATCH_SIZE)) await validateGrowths(planner, batch)
  const routes = growths.length > 0 ? await routesOfGrowths(planner, growths, listedRoutes) : []
  const alter = ({ topic, set, reset, change }: Alteration): Step => ({
    changes: [change],
    run: () => alterTopicConfigs(client, topic.name, { set, reset }, call),
  })
  const create = (topic: DesiredTopic): Step => creationStep(planner, topic, retentionWarnings(configsOf(topic), defaults, hasArchive))
  const stagesAt = (depth: number): Stage[] => [
    missing.filter((topic) => depthOf(topic) === depth).map(create),
    alterations.filter(({ topic }) => depthOf(topic) === depth).map(alter),
  ]
  return [...[...new Set(depths.values())].sort((a, b) => a - b).flatMap(stagesAt), growths.map((one) => growthStep(planner, one, routes))]
}

function configsOf({ settings }: DesiredTopic): Record<string, string> {
  return Object.fromEntries([...settings].flatMap(([key, { text }]) => (text === null ? [] : [[key, text]])))
}

function growthOf(planner: Planner, topic: DesiredTopic, current: TopicDescription | undefined): Growth | undefined {
  if (current === undefined) return undefined
  const { field, name, replicas = current.replicas } = topic
  const from = current.partitions.length
  const to = topic.partitions ?? from
  if (replicas !== current.replicas)
    field
      .get('replicas')
      .fail(`the replication factor is ${current.replicas}: change it with \`tidemark cluster reassign move\`, then apply again`)
  if (to < from)
    field.get('partitions').fail(`the topic has ${from} partitions and can only grow: write ${from}, or create a new topic and a route`)
  if (to <= from) return undefined
  planner.updateTopic(name, { partitions: to })
  return { topic, from, to }
}

function reject(planner: Planner, { field }: DesiredTopic, error: ErrorDetail | undefined): void {
  if (error === undefined) return
  const key = error.code === 'INVALID_PARTITIONS' ? 'partitions' : error.code === 'INVALID_REPLICATION_FACTOR' ? 'replicas' : undefined
  const cause = fromErrorDetail(error)
  if (key === undefined) planner.rejected(field, cause)
  else field.get(key).fail(cause.message)
}

async function validateCreations(planner: Planner, batch: readonly DesiredTopic[], created: ReadonlySet<string>): Promise<void> {
  const topics = batch.map((topic) => {
    const configs = withoutNewTarget(configsOf(topic), created)
    return { name: topic.name, partitions: topic.partitions ?? 0, replicas: topic.replicas ?? 0, configs, places: [] }
  })
  const { topics: results } = await planner.client.call('createTopics', { topics, validateOnly: true }, planner.call)
  for (const [at, topic] of batch.entries()) {
    const { error, partitions } = results[at] ?? {}
    const configs = configsOf(topic)
    const config = parseTopicConfig(configs)
    planner.updateTopic(topic.name, {
      partitions: topic.partitions ?? (partitions || undefined),
      isCompacted: isCompacted(config),
      maxMessageBytes: 'max.message.bytes' in configs ? config.maxMessageBytes : undefined,
    })
    // A concurrent request has created the topic. The step compares it with the configuration.
    if (error?.code !== 'TOPIC_ALREADY_EXISTS') reject(planner, topic, error)
  }
}

async function validateAlterations(planner: Planner, batch: readonly Alteration[], created: ReadonlySet<string>): Promise<void> {
  const resources = batch.map(({ topic, set, reset }) => ({
    resource: { scope: ConfigScope.TOPIC, name: topic.name },
    set: withoutNewTarget(set, created),
    reset,
  }))
  const { resources: results } = await planner.client.call('alterConfigs', { resources, validateOnly: true, asOfVersion: 0 }, planner.call)
  for (const [at, { topic }] of batch.entries()) reject(planner, topic, results[at]?.error)
}

async function validateGrowths(planner: Planner, batch: readonly Growth[]): Promise<void> {
  const topics = batch.map(({ topic, to }) => ({ name: topic.name, partitions: to, places: [] }))
  const { topics: results } = await planner.client.call('growTopics', { topics, validateOnly: true, asOfVersion: 0 }, planner.call)
  for (const [at, growth] of batch.entries()) {
    const error = results[at]?.error
    if (!(await isGrownConcurrently(planner, growth, error))) reject(planner, growth.topic, error)
  }
}

async function isGrownConcurrently({ client, call }: Planner, { topic, to }: Growth, error?: { readonly code: string }): Promise<boolean> {
  return error?.code === 'INVALID_PARTITIONS' && (await readCurrentTopic(client, topic.name, call.signal)).topic.partitions.length === to
}

/**
 * The existing and new routes from or to the growing topics. Also looks up whether their topics inherit compaction from the cluster. Both
 * are needed only for warnings, so a failed lookup is ignored.
 */
async function routesOfGrowths(planner: Planner, growths: readonly Growth[], listed: readonly RouteEnds[]): Promise<RouteEnds[]> {
  const { client, call, topics } = planner
  const growing = new Set(growths.map(({ topic }) => topic.name))
  const current = await new RouteAdmin(client).list(call).catch(() => [])
  const all = new Map([...listed, ...current].map((route) => [route.name, route]))
  const routes = [...all.values()].filter(({ from, to }) => growing.has(from) || growing.has(to))
  const unknown = [...new Set(routes.flatMap(({ from, to }) => [from, to]))].filter((name) => topics.get(name)?.isCompacted === undefined)
  for (const [name, entries] of await currentSettings(client, unknown, call).catch(() => []))
    if (!TidemarkError.is(entries))
      planner.updateTopic(name, { isCompacted: entries.some(({ key, value }) => key === 'cleanup.policy' && value.includes('compact')) })
  return routes
}

function growthStep(planner: Planner, growth: Growth, routes: readonly RouteEnds[]): Step {
  const { name } = growth.topic
  const warnings = [
    'maps keys to other partitions, so the order of a key is not preserved across the change',
    ...growthWarnings(name, routes, (topic) => planner.topics.get(topic)?.isCompacted),
  ]
  return {
    changes: [{ action: 'update', kind: 'topic', name, fields: difference('partitions', growth.from, growth.to), warnings }],
    run: () =>
      growTopic(planner.client, name, growth.to, planner.call).catch(async (error: unknown) => {
        if (!(await isGrownConcurrently(planner, growth, TidemarkError.from(error)))) throw error
      }),
  }
}

function creationStep(planner: Planner, topic: DesiredTopic, warnings: readonly string[]): Step {
  const { name, partitions, replicas } = topic
  const configs = configsOf(topic)
  const fields = Object.entries({ partitions, replicas, ...configs }).flatMap(([key, value]) => difference(key, undefined, value))
  const options = { ...(partitions !== undefined && { partitions }), ...(replicas !== undefined && { replicas }), configs, ...planner.call }
  return {
    changes: [{ action: 'create', kind: 'topic', name, fields, warnings }],
    async run() {
      try {
        await createTopic(planner.client, name, options)
      } catch (error) {
        if (TidemarkError.from(error).code !== 'TOPIC_ALREADY_EXISTS' || !(await matches(planner, topic))) throw error
      }
    },
  }
}

/** Whether a topic that was created after the plan was made has the desired settings. */
async function matches({ client, call }: Planner, desired: DesiredTopic): Promise<boolean> {
  const { error, partitions, replicas, configs } = (await readCurrentTopic(client, desired.name, call.signal)).topic
  if (error !== undefined) throw fromErrorDetail(error, 'failed')
  const hasSettings = Object.entries(configsOf(desired)).every(([key, text]) => {
    const value = configs[key]
    return value !== undefined && normalized(key, value) === normalized(key, text)
  })
  return hasSettings && (desired.partitions ?? partitions.length) === partitions.length && (desired.replicas ?? replicas) === replicas
}
