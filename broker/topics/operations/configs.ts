/** Describes and alters the settings of topics, groups, the cluster and this node. */
import type { MetadataImage } from '../../../controller/metadata/image.ts'
import { nodeIdOf, storedConfigs } from '../../../controller/metadata/node-configs.ts'
import { builtInDefaults, configLayers } from '../../../controller/metadata/topic-defaults.ts'
import type { AlterConfig, AlterConfigResult, ConfigResource, RequestOf, ResponseOf } from '../../../controller/requests/requests.ts'
import { CLUSTER_SETTINGS, clusterKeyOf, clusterNumber, isTopicDefault } from '../../../protocol/settings/cluster-config.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import type { ConfigEntry } from '../../../protocol/gen/tidemark/v1/cluster.ts'
import { GROUP_SETTINGS } from '../../../protocol/settings/group-config.ts'
import { splitList } from '../../../protocol/settings/java-values.ts'
import { keptSetting, NO_EFFECT } from '../../../protocol/settings/kept-settings.ts'
import { validateGroupId } from '../../../protocol/naming/names.ts'
import { ambiguityRefusal } from '../../../protocol/settings/setting-spellings.ts'
import { NEW_TOPIC_PARTITIONER, TOPIC_SETTINGS, type TopicSetting } from '../../../protocol/settings/topic-config.ts'
import { type Access, type AclOperation, CLUSTER_NAME } from '../../access/access.ts'
import { onlyAllowed } from '../../access/only-allowed.ts'
import { ownerOf } from '../../access/owner-access.ts'
import type { RequestContext } from '../../access/request-context.ts'
import type { ConfigSourceEntry } from '../../config/config.ts'
import { withCurrentImage } from '../../membership/current-image.ts'
import type { NodeServices } from '../../membership/services.ts'
import { settingsOwner, targetRefusal } from '../dead-letter-target.ts'
import { type SpreadDeps, spreadMetadata } from '../metadata-spread.ts'
import { defaultReplicas } from './topics.ts'

export type ConfigsDeps = Pick<NodeServices, 'configEntries' | 'controller'> & SpreadDeps

type Texts = Readonly<Record<string, string>>

export interface ConfigDescription {
  readonly resource: ConfigResource
  readonly error: TidemarkError | undefined
  readonly entries: readonly ConfigEntry[]
}

/** Returns the settings of each resource, in request order. */
export async function describeConfigs(
  { access }: RequestContext,
  broker: ConfigsDeps,
  resources: readonly ConfigResource[],
): Promise<ConfigDescription[]> {
  broker.checkServing()
  const allowed = resources.filter(
    (resource) => resource.scope === 'topic' && refusalOf(access, 'describe-configs', resource) === undefined,
  )
  await broker.catchUp.ensureTopics(allowed.map(({ name }) => name))
  if (resources.some(({ scope }) => scope === 'cluster')) await broker.catchUp.sync()
  return resources.map((resource) => {
    const error = refusalOf(access, 'describe-configs', resource)
    return error === undefined ? describeResource(broker, resource) : { resource, error, entries: [] }
  })
}

export async function alterConfigs(
  context: RequestContext,
  broker: ConfigsDeps,
  request: RequestOf<'alterConfigs'>,
): Promise<ResponseOf<'alterConfigs'>> {
  broker.checkServing()
  const owner = settingsOwner(context, request)
  const resources = await onlyAllowed(
    request.resources.map(withClusterKeys),
    (requested) =>
      refusalOf(context.access, 'alter-configs', requested.resource) ??
      deadLetterRefusal(context.access, requested) ??
      // A forwarded request was checked where it entered.
      (context.isForwarded ? undefined : spellingRefusal(broker.view.image, requested)),
    async (allowed) => (await broker.controller.send('alterConfigs', { ...request, owner, resources: allowed }, context)).resources,
    ({ resource }, error): AlterConfigResult => ({ resource, error }),
  )
  const isPause = request.resources.some(({ set }, at) => set['paused'] !== undefined && resources[at]?.error === undefined)
  // A leader with older metadata would still deliver the jobs that are added next.
  if (isPause && !request.validateOnly && !context.isForwarded) await spreadMetadata(broker, context)
  return { resources }
}

/** Translates Kafka's broker setting names to cluster setting keys. */
function withClusterKeys(requested: AlterConfig): AlterConfig {
  if (requested.resource?.scope !== 'cluster') return requested
  // If the request sets one setting under both names, leave the Kafka name untranslated, so that the controller rejects it.
  const keyOf = (name: string): string => (Object.hasOwn(requested.set, clusterKeyOf(name)) ? name : clusterKeyOf(name))
  const set = Object.fromEntries(Object.entries(requested.set).map(([name, value]) => [keyOf(name), value]))
  return { ...requested, set, reset: requested.reset.map(clusterKeyOf) }
}

function deadLetterRefusal(access: Access, { resource, set }: AlterConfig): TidemarkError | undefined {
  return resource?.scope === 'topic' ? targetRefusal(access, resource.name, set) : undefined
}

function spellingRefusal(image: MetadataImage, { resource, set }: AlterConfig): TidemarkError | undefined {
  if (resource?.scope === 'topic') return ambiguityRefusal(set, image.topics.get(resource.name)?.configs)
  return ambiguityRefusal(set, resource?.scope === 'group' ? image.groupConfigs.get(resource.name) : image.clusterConfigs)
}

function refusalOf(access: Access, operation: AclOperation, resource: ConfigResource | undefined): TidemarkError | undefined {
  return resource?.scope === 'topic' || resource?.scope === 'group'
    ? access.refusal(operation, resource.scope, resource.name)
    : access.refusal(operation, 'cluster', CLUSTER_NAME)
}

/** A change to one setting. `add` and `take` append and remove elements, and apply only to list settings. */
export type ConfigChange =
  | { readonly key: string; readonly action: 'set' | 'add' | 'take'; readonly value: string }
  | { readonly key: string; readonly action: 'reset' }

export interface ConfigChanges {
  readonly resource: ConfigResource
  readonly changes: readonly ConfigChange[]
  /** If true, settings that are not in `changes` are reset to their defaults, except for immutable ones. */
  readonly isComplete: boolean
}

/** Applies changes relative to the current values, atomically per resource. Returns one result per resource, in order. */
export async function changeConfigs(
  context: RequestContext,
  broker: ConfigsDeps,
  { resources, validateOnly }: { readonly resources: readonly ConfigChanges[]; readonly validateOnly: boolean },
): Promise<AlterConfigResult[]> {
  broker.checkServing()
  return withCurrentImage(broker, resources, async (requested, image) => {
    const planned = requested.map((one) => {
      const error = refusalOf(context.access, 'alter-configs', one.resource)
      const plan = error === undefined ? planOf(image, one) : { resource: one.resource, error }
      const refusal = 'error' in plan ? undefined : (deadLetterRefusal(context.access, plan) ?? spellingRefusal(image, plan))
      return refusal === undefined ? plan : { resource: one.resource, error: refusal }
    })
    const valid = planned.flatMap((one) => ('error' in one ? [] : [one]))
    const request = { resources: valid, validateOnly, asOfVersion: image.version, owner: ownerOf(context) }
    const results = (valid.length === 0 ? [] : (await broker.controller.send('alterConfigs', request, context)).resources).values()
    return planned.map((one) => ('error' in one ? one : (results.next().value as AlterConfigResult)))
  })
}

function planOf(image: MetadataImage, requested: ConfigChanges): AlterConfig | AlterConfigResult {
  const { resource, changes } = requested
  try {
    const repeated = changes.find(({ key }, at) => changes.findIndex((other) => other.key === key) !== at)
    if (repeated !== undefined) throw new TidemarkError('INVALID_REQUEST', `${repeated.key} appears more than once in the request`)
    if (resource.scope === 'cluster') return clusterPlanOf(image, requested)
    if (resource.scope === 'group') return { resource, ...changesOf(image.groupConfigs.get(resource.name) ?? {}, {}, requested) }
    const topic = resource.scope === 'topic' ? image.topics.get(resource.name) : undefined
    // The resource is not an existing topic. Send it with no changes, so that the controller reports the error.
    if (topic === undefined) return { resource, set: {}, reset: [] }
    return { resource, ...changesOf(topic.configs, configLayers(image.clusterConfigs, topic).cluster, requested) }
  } catch (error) {
    return { resource, error: TidemarkError.from(error) }
  }
}

function clusterPlanOf(image: MetadataImage, requested: ConfigChanges): AlterConfig | AlterConfigResult {
  const { resource } = requested
  const nodeId = nodeIdOf(resource.name)
  const plan = { resource, ...changesOf(storedConfigs(image, nodeId), nodeId === undefined ? {} : image.clusterConfigs, requested) }
  // Kafka's reassignment tool removes throttles that were never set, which needs no controller.
  return Object.keys(plan.set).length + plan.reset.length === 0 ? { resource, error: undefined } : plan
}

function changesOf(configs: Texts, inherited: Texts, { resource, changes, isComplete }: ConfigChanges): Pick<AlterConfig, 'set' | 'reset'> {
  const valueOf = (key: string): string | undefined => configs[key] ?? inherited[key] ?? settingOf(key)?.defaultText
  const isFixed = (key: string): boolean => resource.scope === 'topic' && settingOf(key)?.fixed === true
  const named = changes.map(({ key }) => key)
  const dropped = isComplete ? Object.keys(configs).filter((key) => !named.includes(key) && !isFixed(key)) : []
  const set = changes.flatMap((change): [string, string][] => {
    const { key, action } = change
    if (action === 'reset') return []
    const value = action === 'set' ? change.value : changedList(key, valueOf(key) ?? '', action, change.value)
    return isFixed(key) && value === valueOf(key) ? [] : [[key, value]]
  })
  const reset = changes.flatMap(({ key, action }) => (action === 'reset' && Object.hasOwn(configs, key) ? [key] : []))
  return { set: Object.fromEntries(set), reset: [...dropped, ...reset] }
}

function changedList(key: string, before: string, action: 'add' | 'take', values: string): string {
  if (!settingOf(key)?.list) throw new TidemarkError('INVALID_CONFIG', `${key} is not a list, so values cannot be appended or removed`)
  const present = splitList(before).filter((value) => value !== '')
  const named = splitList(values)
  return (action === 'add' ? [...new Set([...present, ...named])] : present.filter((value) => !named.includes(value))).join(',')
}

interface AnySetting {
  readonly defaultText: string | undefined
  readonly fixed?: boolean | undefined
  readonly list?: boolean | undefined
}

function settingOf(key: string): AnySetting | undefined {
  const kept = keptSetting(key)
  if (kept !== undefined) return { defaultText: kept.defaultText, list: kept.kind === 'list' }
  if (Object.hasOwn(GROUP_SETTINGS, key)) return GROUP_SETTINGS[key]
  return Object.hasOwn(TOPIC_SETTINGS, key) ? TOPIC_SETTINGS[key] : undefined
}

function describeResource(broker: ConfigsDeps, resource: ConfigResource): ConfigDescription {
  try {
    return { resource, error: undefined, entries: entriesOf(broker, resource) }
  } catch (error) {
    return { resource, error: TidemarkError.from(error), entries: [] }
  }
}

function entriesOf(broker: ConfigsDeps, resource: ConfigResource): ConfigEntry[] {
  switch (resource.scope) {
    case 'topic':
      return topicEntries(broker, resource.name)
    case 'group':
      return groupEntries(broker, resource.name)
    case 'node':
      return nodeEntries(broker, resource.name)
    case 'cluster':
      return clusterEntries(broker, resource.name)
    case undefined:
      throw new TidemarkError('INVALID_REQUEST', 'only topics, groups, nodes and the cluster have settings')
  }
}

function topicEntries(broker: ConfigsDeps, name: string): ConfigEntry[] {
  const topic = broker.view.image.topics.get(name)
  if (topic === undefined) throw new TidemarkError('UNKNOWN_TOPIC', `no topic named ${JSON.stringify(name)}`)
  const { own, cluster, builtIn } = configLayers(broker.view.image.clusterConfigs, topic)
  return entriesFrom(TOPIC_SETTINGS, [
    ['topic', own],
    ['cluster', cluster],
    ['default', builtIn],
  ])
}

/** Returns the settings of a group. A group can have settings even if it does not exist. */
function groupEntries(broker: ConfigsDeps, name: string): ConfigEntry[] {
  validateGroupId(name)
  return entriesFrom(GROUP_SETTINGS, [['group', broker.view.image.groupConfigs.get(name) ?? {}]])
}

function clusterEntries(broker: ConfigsDeps, name: string): ConfigEntry[] {
  const { image } = broker.view
  const nodeId = nodeIdOf(name)
  if (nodeId !== undefined) {
    if (!image.nodes.has(nodeId)) throw new TidemarkError('INVALID_REQUEST', `node ${nodeId} is not registered`)
    const settings = Object.fromEntries(Object.entries(CLUSTER_SETTINGS).filter(([, { perNode }]) => perNode))
    const inherited = Object.fromEntries(Object.entries(image.clusterConfigs).filter(([key]) => Object.hasOwn(settings, key)))
    return entriesFrom(settings, [
      ['node', storedConfigs(image, nodeId)],
      ['cluster', inherited],
    ])
  }
  const replicas = clusterNumber(image.clusterConfigs, 'default.replication.factor') ?? defaultReplicas(broker)
  const configured = {
    ...builtInDefaults(replicas),
    partitioner: NEW_TOPIC_PARTITIONER,
    'num.partitions': String(broker.config.defaultPartitions),
    'default.replication.factor': String(defaultReplicas(broker)),
  }
  const topicDefaults = Object.fromEntries(Object.entries(TOPIC_SETTINGS).filter(([key]) => isTopicDefault(key)))
  return entriesFrom({ ...topicDefaults, ...CLUSTER_SETTINGS }, [
    ['cluster', image.clusterConfigs],
    ['default', configured],
  ])
}

/** An entry for each of `settings`, and for each other key that has a value. `layers` are in order of precedence, the resource's own first. */
function entriesFrom(
  settings: Readonly<Record<string, Pick<TopicSetting, 'defaultText' | 'text' | 'type'>>>,
  layers: readonly (readonly [source: string, texts: Texts])[],
): ConfigEntry[] {
  const keys = new Set([...Object.keys(settings), ...layers.flatMap(([source, texts]) => (source === 'default' ? [] : Object.keys(texts)))])
  return [...keys].map((key) => {
    const [setting, kept] = [settings[key], keptSetting(key)]
    const defaultText = settingOf(key)?.defaultText ?? setting?.defaultText ?? ''
    const find = (from: number): (typeof layers)[number] | undefined => layers.slice(from).find(([, texts]) => Object.hasOwn(texts, key))
    return {
      key,
      value: find(0)?.[1][key] ?? defaultText,
      defaultValue: find(1)?.[1][key] ?? defaultText,
      source: find(0)?.[0] ?? 'default',
      text: setting?.text ?? kept?.note ?? NO_EFFECT,
      type: setting?.type.kind ?? 'string',
    }
  })
}

function nodeEntries(broker: ConfigsDeps, name: string): ConfigEntry[] {
  if (name !== '' && name !== String(broker.config.nodeId)) {
    throw new TidemarkError('INVALID_REQUEST', `this is node ${broker.config.nodeId}; request the settings of node ${name} from that node`)
  }
  return broker.configEntries.map((entry: ConfigSourceEntry) => ({
    key: entry.key,
    value: entry.value,
    defaultValue: entry.defaultText,
    source: entry.source,
    text: entry.text,
    type: entry.type,
  }))
}
