/** DescribeConfigs, AlterConfigs and IncrementalAlterConfigs. */
import { anyTopic } from '../../../../controller/metadata/lookup.ts'
import { configLayers } from '../../../../controller/metadata/topic-defaults.ts'
import type { ConfigResource } from '../../../../controller/requests.ts'
import { clusterKeyOf } from '../../../../protocol/cluster-config.ts'
import { TidemarkError } from '../../../../protocol/errors.ts'
import { validateTopicName } from '../../../../protocol/names.ts'
import { changeConfigs, type ConfigChange, type ConfigChanges, describeConfigs } from '../../../topics/operations/configs.ts'
import { defaultReplicas } from '../../../topics/operations/topics.ts'
import type { Call } from '../connection.ts'
import { outcomeOf } from '../errors.ts'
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
  call: Call,
  { resources, includeSynonyms, includeDocumentation }: Message<typeof DESCRIBE_CONFIGS.request>,
): Promise<Draft<typeof DESCRIBE_CONFIGS.response>> {
  const results = resources.map(async ({ resourceType, resourceName, configurationKeys }): Promise<Described> => {
    try {
      const all = await configsOf(call, { resourceType, resourceName })
      const isWanted = ({ name }: KafkaConfig): boolean => !configurationKeys?.length || configurationKeys.includes(name)
      const configs = all.filter(isWanted).map(({ synonyms, documentation, ...config }) => ({
        ...config,
        synonyms: includeSynonyms ? synonyms : [],
        documentation: includeDocumentation ? documentation : null,
      }))
      return { ...outcomeOf(undefined), resourceType, resourceName, configs }
    } catch (error) {
      return { ...outcomeOf(TidemarkError.from(error)), resourceType, resourceName, configs: [] }
    }
  })
  return { results: await Promise.all(results) }
}

async function configsOf({ broker, context }: Call, resource: Resource): Promise<KafkaConfig[]> {
  const { scope, name } = resourceOf(resource)
  if (scope === 'topic') validateTopicName(name)
  const [described] = await describeConfigs(context, broker, [{ scope, name }])
  if (described?.error !== undefined) throw described.error
  const { image } = broker.view
  if (scope === 'group') return describeGroupConfigs(image.groupConfigs.get(name) ?? {})
  if (scope === 'topic') return describeTopicConfigs(configLayers(image.clusterConfigs, anyTopic(image, name)))
  if (name === '') return describeClusterConfigs(image)
  // Only the node itself knows its static configuration. Kafka's clients send the request there.
  const config = { ...broker.config, defaultReplicas: defaultReplicas(broker) }
  return describeNodeConfigs(image, Number(name), Number(name) === config.nodeId ? staticNodeConfigs(config, broker.configEntries) : [])
}

function checkTopicName(name: string): void {
  if (name === '')
    throw new TidemarkError('INVALID_REQUEST', 'the topic has no name; set defaults for all topics on the default broker resource')
  validateTopicName(name)
}

function resourceOf({ resourceType, resourceName }: Resource): ConfigResource {
  return { scope: SCOPES.get(resourceType), name: resourceName }
}

type Altered = Draft<typeof ALTER_CONFIGS.response>

export function handleAlterConfigs(call: Call, { resources, validateOnly }: Message<typeof ALTER_CONFIGS.request>): Promise<Altered> {
  const changesOf = ({ resourceType, configs }: (typeof resources)[number]): ConfigChange[] =>
    configs.map(({ name, value }) => change(keyOf(resourceType, name), SET, value))
  return alter(call, resources, validateOnly, changesOf, true)
}

export function handleIncrementalAlterConfigs(
  call: Call,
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
  if (action === undefined) throw new TidemarkError('INVALID_REQUEST', `there is no operation ${operation} on a setting`)
  if (value === null) throw new TidemarkError('INVALID_REQUEST', `${key} has no value`)
  return { key, action, value: fromKafkaValue(key, value) }
}

async function alter<R extends Resource>(
  { broker, context }: Call,
  resources: readonly R[],
  validateOnly: boolean,
  changesOf: (resource: R) => ConfigChange[],
  isComplete: boolean,
): Promise<Altered> {
  const wanted = resources.map((resource): ConfigChanges | TidemarkError => {
    try {
      const wanted = resourceOf(resource)
      if (wanted.scope === 'topic') checkTopicName(wanted.name)
      return { resource: wanted, changes: changesOf(resource), isComplete }
    } catch (error) {
      return TidemarkError.from(error)
    }
  })
  const sound = wanted.flatMap((one) => (one instanceof TidemarkError ? [] : [one]))
  const results = await changeConfigs(context, broker, { resources: sound, validateOnly }).catch((error: unknown) =>
    sound.map(() => ({ error: TidemarkError.from(error) })),
  )
  const outcomes = results.values()
  return {
    responses: resources.map(({ resourceType, resourceName }, at) => {
      const refused = wanted[at]
      const error = refused instanceof TidemarkError ? refused : outcomes.next().value?.error
      return { ...outcomeOf(error), resourceType, resourceName }
    }),
  }
}
