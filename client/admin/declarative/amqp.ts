/** Plans the `amqp` section. AMQP resources are immutable, so a plan only creates them, and prunes bindings. */
import { TidemarkError } from '../../../protocol/errors.ts'
import type { TopicDescription } from '../../../protocol/gen/tidemark/v1/cluster.ts'
import { keepsUnfinishedJobs, parseTopicConfig } from '../../../protocol/settings/topic-config.ts'
import { mapConcurrently } from '../../../runtime/concurrently.ts'
import { inRequests } from '../../transport/transport.ts'
import { AmqpAdmin, wireResource } from '../amqp-admin.ts'
import type { AmqpResource } from '../amqp-types.ts'
import { CONCURRENT_CHANGES_MAX } from '../change-queue.ts'
import { currentTopology, type DesiredAmqp, destinationOf, idOf, specOf } from './amqp-specs.ts'
import type { Field } from './field.ts'
import { BATCH_SIZE, type Planner, type Stage, type Step } from './planner.ts'
import type { DesiredTopic } from './topic-specs.ts'

/** Also fills `planner.queueTopics`, so it must precede the planning of topics. */
export async function planAmqp(planner: Planner, bindingsField: Field, desired: readonly DesiredAmqp[]): Promise<Stage[]> {
  const { client, call, queueTopics } = planner
  const { exchanges, queues, bindings } = await currentTopology(client, call)
  for (const { topic } of queues) if (topic !== undefined) queueTopics.set(topic, [])
  const current = new Map([...exchanges, ...queues, ...bindings].map((one) => [idOf(one), JSON.stringify(specOf(one))]))
  const listed = new Set(desired.map(({ resource }) => idOf(resource)))
  const willExist = (id: string): boolean => listed.has(id) || current.has(id) || /"amq\.(direct|fanout|topic|headers|match)"]$/.test(id)
  const newTopics = new Map<Field, string>()
  const areMissing = await mapConcurrently(desired, CONCURRENT_CHANGES_MAX, async ({ field, resource }) => {
    if (current.get(idOf(resource)) === JSON.stringify(specOf(resource))) return false
    try {
      const { created, topic, topicSettings } = await client.call(
        'declareAmqp',
        { resource: wireResource(resource), validateOnly: true },
        call,
      )
      if (topic !== undefined) {
        if (created) newTopics.set(field, topic)
        queueTopics.set(topic, topicSettings)
        planner.updateTopic(topic, { partitions: 1 })
      }
      return created
    } catch (error) {
      if (resource.kind !== 'binding' || TidemarkError.from(error).code !== 'UNKNOWN_AMQP_RESOURCE') planner.rejected(field, error)
      else {
        const source = idOf({ kind: 'exchange', vhost: resource.vhost, name: resource.source })
        for (const [key, id] of Object.entries({ source, destination: destinationOf(resource) }))
          if (!willExist(id)) field.get(key).fail('it is neither in the configuration nor in the cluster')
      }
      return true
    }
  })
  for (const batch of inRequests([...newTopics], BATCH_SIZE)) await validateNames(planner, batch)
  const missing = desired.filter((_, at) => areMissing[at]).map(({ resource }) => resource)
  const pruned = bindings
    .filter((one) => listed.has(destinationOf(one)) && !listed.has(idOf(one)))
    .filter((one) => planner.prunes({ kind: one.kind, name: nameOf(one) }, bindingsField.isSet ? undefined : 'bindings is not set'))
  const warning = (): string => planner.requireConfirmation(bindingsField, 'can leave messages unroutable')
  return [
    missing.filter(({ kind }) => kind !== 'binding').map((one) => stepOf(planner, one, 'create', [])),
    missing.filter(({ kind }) => kind === 'binding').map((one) => stepOf(planner, one, 'create', [])),
    // Last, so that replacing a binding loses no message.
    pruned.map((one) => stepOf(planner, one, 'delete', [warning()])),
  ]
}

/** The validation of a queue ends before the creation of its topic, whose name can be reserved or collide with another. */
async function validateNames({ client, call }: Planner, batch: readonly (readonly [Field, string])[]): Promise<void> {
  const topics = batch.map(([, name]) => ({ name, partitions: 1, replicas: 0, configs: {}, places: [] }))
  const { topics: results } = await client.call('createTopics', { topics, validateOnly: true }, call)
  for (const [at, { error }] of results.entries()) if (error?.code === 'INVALID_TOPIC_NAME') batch[at]?.[0].fail(error.message)
}

function losesMessages(key: string, text: string | null): boolean {
  const hold = 'retention.hold.unfinished'
  if (text === null) return key === hold
  return !keepsUnfinishedJobs(parseTopicConfig({ [hold]: 'true', [key]: text }))
}

/** A new topic that is also a queue starts with the settings that the queue would give it. */
export function withQueueSettings({ queueTopics }: Planner, topic: DesiredTopic, current: TopicDescription | undefined): DesiredTopic {
  const { name, field, partitions = 1 } = topic
  const defaults = queueTopics.get(name)?.map((pair) => pair.split('=') as [string, string])
  if (defaults === undefined) return topic
  if (partitions > 1) field.get('partitions').fail('an AMQP queue has one partition')
  // A value that the topic already has does not block other changes.
  for (const [key, setting] of topic.settings)
    if (losesMessages(key, setting.text) && !(current && losesMessages(key, current.configs[key] ?? null)))
      setting.field.fail('the topic stores an AMQP queue, which this value would cause to lose messages')
  if (current !== undefined) return topic
  return { ...topic, partitions, settings: new Map([...defaults.map(([key, text]) => [key, { field, text }] as const), ...topic.settings]) }
}

function nameOf(one: Required<AmqpResource>): string {
  const name = one.kind === 'binding' ? `${one.source} -> ${one.destination}${one.routingKey && ` (${one.routingKey})`}` : one.name
  return one.vhost === '/' ? name : `${name} in ${one.vhost}`
}

function stepOf({ client, call }: Planner, resource: Required<AmqpResource>, action: 'create' | 'delete', warnings: string[]): Step {
  const fields = Object.entries(specOf(resource))
    .filter(([field]) => !/^(vhost|name|source|destination|routingKey)$/.test(field))
    .map(([field, value]) => ({ field, to: typeof value === 'string' ? value : JSON.stringify(value) }))
  return {
    changes: [{ action, kind: resource.kind, name: nameOf(resource), fields, warnings }],
    run: async () => {
      await new AmqpAdmin(client)[action === 'create' ? 'declare' : action](resource, call)
    },
  }
}
