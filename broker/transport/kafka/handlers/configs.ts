/** DescribeConfigs, AlterConfigs and IncrementalAlterConfigs. */
import { anyTopic } from '../../../../controller/metadata/lookup.ts'
import { configLayers } from '../../../../controller/metadata/topic-defaults.ts'
import type { ConfigResource } from '../../../../controller/requests/requests.ts'
import { clusterKeyOf } from '../../../../protocol/settings/cluster-config.ts'
import { TidemarkError } from '../../../../protocol/errors.ts'
import { validateTopicName } from '../../../../protocol/naming/names.ts'
import { type ConfigChange, type ConfigChanges, changeConfigs, describeConfigs } from '../../../topics/operations/configs.ts'
import { defaultReplicas } from '../../../topics/operations/topics.ts'
import type { KafkaCall } from '../call.ts'
import { errorFieldsOf } from '../errors.ts'
import type { Draft, Message } from '../schema.ts'
import type { ALTER_CONFIGS, DESCRIBE_CONFIGS, INCREMENTAL_ALTER_CONFIGS } from '../schemas/admin.ts'
import {
  describeClusterConfigs,
  describeGroupConfigs,
  describeNodeConfigs,
  describeTopicConfigs,
  fromKafkaValue,
  type KafkaConfig,
  staticNodeConfigs,
} from '../topic-configs.ts'

interface Resource {
  readonly resourceType: number
  readonly resourceName: string
}

const TOPIC = 2
const NODE = 4
const GROUP = 32

const SCOPES: ReadonlyMap<number, ConfigResource['scope']> = new Map([
  [TOPIC, 'topic'],
  [NODE, 'cluster'],
  [GROUP, 'group'],
])

type Described = Draft<typeof DESCRIBE_CONFIGS.response>['results'][number]

export async function handleDescribeConfigs(
  call: KafkaCall,
  { resources, includeSynonyms, includeDocumentation }: Message<typeof DESCRIBE_CONFIGS.request>,
): Promise<Draft<typeof DESCRIBE_CONFIGS.response>> {
  const results = resources.map(async ({ resourceType, resourceName, configurationKeys }): Promise<Described> => {
    try {
      const all = await configsOf(call, { resourceType, resourceName })
      const isRequested = ({ name }: KafkaConfig): boolean => !configurationKeys?.length || configurationKeys.includes(name)
      const configs = all.filter(isRequested).map(({ synonyms, documentation, ...config }) => ({
        ...config,
        synonyms: includeSynonyms ? synonyms : [],
        documentation: includeDocumentation ? documentation : null,
      }))
      return { ...errorFieldsOf(undefined), resourceType, resourceName, configs }
    } catch (error) {
      return { ...errorFieldsOf(TidemarkError.from(error)), resourceType, resourceName, configs: [] }
    }
  })
  return { results: await Promise.all(results) }
}

async function configsOf({ broker, context }: KafkaCall, resource: Resource): Promise<KafkaConfig[]> {
  const { scope, name } = resourceOf(resource)
  if (scope === 'topic') validateTopicName(name)
  const [described] = await describeConfigs(context, broker, [{ scope, name }])
  if (described?.error !== undefined) throw described.error
  const { image } = broker.view
  if (scope === 'group') return describeGroupConfigs(image.groupConfigs.get(name) ?? {})
  if (scope === 'topic') return describeTopicConfigs(configLayers(image.clusterConfigs, anyTopic(image, name)))
  if (name === '') return describeClusterConfigs(image)
  // Only the node itself has its static configuration, so Kafka clients send the request to that node.
  const config = { ...broker.config, defaultReplicas: defaultReplicas(broker) }
  return describeNodeConfigs(image, Number(name), Number(name) === config.nodeId ? staticNodeConfigs(config, broker.configEntries) : [])
}

function checkTopicName(name: string): void {
  if (name === '')
    throw new TidemarkError('INVALID_REQUEST', 'the topic name is empty; set defaults for all topics on the default broker resource')
  validateTopicName(name)
}

function resourceOf({ resourceType, resourceName }: Resource): ConfigResource {
  return { scope: SCOPES.get(resourceType), name: resourceName }
}

type Altered = Draft<typeof ALTER_CONFIGS.response>

export function handleAlterConfigs(call: KafkaCall, { resources, validateOnly }: Message<typeof ALTER_CONFIGS.request>): Promise<Altered> {
  const changesOf = ({ resourceType, configs }: (typeof resources)[number]): ConfigChange[] =>
    configs.map(({ name, value }) => change(keyOf(resourceType, name), SET, value))
  return alter(call, resources, validateOnly, changesOf, true)
}

export function handleIncrementalAlterConfigs(
  call: KafkaCall,
  { resources, validateOnly }: Message<typeof INCREMENTAL_ALTER_CONFIGS.request>,
): Promise<Altered> {
  const changesOf = ({ resourceType, configs }: (typeof resources)[number]): ConfigChange[] =>
    configs.map(({ name, configOperation, value }) => change(keyOf(resourceType, name), configOperation, value))
  return alter(call, resources, validateOnly, changesOf, false)
}

function keyOf(resourceType: number, name: string): string {
  return resourceType === NODE ? clusterKeyOf(name) : name
}

const SET = 0
const RESET = 1
const LIST_ACTIONS: ReadonlyMap<number, 'add' | 'take'> = new Map([
  [2, 'add'],
  [3, 'take'],
])

function change(key: string, operation: number, value: string | null): ConfigChange {
  if (operation === RESET) return { key, action: 'reset' }
  const action = operation === SET ? 'set' : LIST_ACTIONS.get(operation)
  if (action === undefined) throw new TidemarkError('INVALID_REQUEST', `unknown config operation ${operation}`)
  if (value === null) throw new TidemarkError('INVALID_REQUEST', `${key} has no value`)
  return { key, action, value: fromKafkaValue(key, value) }
}

async function alter<R extends Resource>(
  { broker, context }: KafkaCall,
  resources: readonly R[],
  validateOnly: boolean,
  changesOf: (resource: R) => ConfigChange[],
  isComplete: boolean,
): Promise<Altered> {
  const requested = resources.map((resource): ConfigChanges | TidemarkError => {
    try {
      const requested = resourceOf(resource)
      if (requested.scope === 'topic') checkTopicName(requested.name)
      return { resource: requested, changes: changesOf(resource), isComplete }
    } catch (error) {
      return TidemarkError.from(error)
    }
  })
  const valid = requested.flatMap((one) => (one instanceof TidemarkError ? [] : [one]))
  const results = await changeConfigs(context, broker, { resources: valid, validateOnly }).catch((error: unknown) =>
    valid.map(() => ({ error: TidemarkError.from(error) })),
  )
  const outcomes = results.values()
  return {
    responses: resources.map(({ resourceType, resourceName }, at) => {
      const parsed = requested[at]
      const error = parsed instanceof TidemarkError ? parsed : outcomes.next().value?.error
      return { ...errorFieldsOf(error), resourceType, resourceName }
    }),
  }
}
