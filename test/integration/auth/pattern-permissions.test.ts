/** Pattern subscriptions match only the topics that a member may read, and follow ACL changes. */
import { expect, it } from 'vitest'
import { CONSUMER_GROUP_HEARTBEAT } from '../../../broker/transport/kafka/schemas/groups.ts'
import { FIND_COORDINATOR } from '../../../broker/transport/kafka/schemas/metadata.ts'
import type { Tidemark } from '../../../client/index.ts'
import type { RawClient } from '../../support/raw-kafka-client.ts'
import { type Deployment, SECURED_CLUSTER } from '../topologies.ts'
import { kafkaClient } from './raw-clients.ts'

const GROUP = { operation: 'read', group: 'billing' } as const
const TOPIC_AUTHORIZATION_FAILED = 29

const read = (topic: string) => ({ operation: 'read', topic }) as const

/** The assigned partitions of each member, by client id. */
async function assignments({ admin }: Deployment): Promise<Record<string, string[]>> {
  const { members } = await admin.admin.groups.describe('billing')
  return Object.fromEntries(
    members.map(({ clientId, assigned }) => [clientId, assigned.map(({ topic, partition }) => `${topic}-${partition}`).sort()]),
  )
}

/**
 * Starts a group consumer with a topic pattern, and collects its values and errors. Its handler waits for `release` on the record with the
 * value `held`.
 */
function consume(tm: Tidemark, release: Promise<void>): { readonly values: string[]; readonly errors: unknown[] } {
  const [values, errors] = [[] as string[], [] as unknown[]]
  tm.consumer(/^orders\./, { group: 'billing', start: 'earliest' })
    .run(async ({ value }) => {
      values.push(String(value))
      if (String(value) === 'held') await release
    })
    .catch((error: unknown) => errors.push(error))
  return { values, errors }
}

it('library members with different permissions follow grants and revocations, also after a coordinator failover', async () => {
  const cluster = await SECURED_CLUSTER.deploy({ failover: true })
  const { rules } = cluster.admin.admin
  const producer = cluster.tm.producer()
  const send = (topic: string, value: string): Promise<unknown> => producer.send(topic, { value })
  for (const topic of ['orders.eu', 'orders.us', 'orders.old']) await cluster.createTopic(topic, { partitions: 1 })
  for (const value of ['expired', 'retained']) await send('orders.old', value)
  await cluster.admin.admin.deleteRecords('orders.old', 0, 1n)
  const release = Promise.withResolvers<void>()
  const member = async (name: string, topic: string) => {
    const { token } = await cluster.createUser(name, [GROUP, read(topic), { operation: 'describe', topic: 'orders.eu' }])
    return consume(await cluster.connect({ auth: { token }, clientId: name }), release.promise)
  }
  const [eu, us] = [await member('eu', 'orders.eu'), await member('us', 'orders.us')]
  await Promise.all([send('orders.eu', 'eu-1'), send('orders.us', 'us-1')])
  await expect.poll(() => [eu.values, us.values]).toEqual([['eu-1'], ['us-1']])
  expect(await assignments(cluster)).toEqual({ eu: ['orders.eu-0'], us: ['orders.us-0'] })

  // Once the member gets permission to read a topic, it reads that topic from the first retained record.
  await rules.add([{ user: 'eu', ...read('orders.old') }])
  await expect.poll(() => eu.values).toEqual(['eu-1', 'retained'])

  const { coordinatorId } = await cluster.admin.admin.groups.describe('billing')
  await cluster.nodes.find(({ nodeId }) => nodeId === coordinatorId)?.stop()
  await send('orders.old', 'held')
  await expect.poll(() => eu.values).toContain('held')
  await rules.add([
    { user: 'us', ...read('orders.old') },
    { user: 'eu', ...read('orders.old'), denied: true },
  ])
  await expect.poll(() => assignments(cluster)).toMatchObject({ eu: ['orders.eu-0'] })
  // The offset commit for the record `held` is denied, so the partition's next owner receives the record again.
  release.resolve()
  await expect.poll(() => assignments(cluster)).toEqual({ eu: ['orders.eu-0'], us: ['orders.old-0', 'orders.us-0'] })
  await Promise.all([send('orders.eu', 'eu-2'), send('orders.old', 'moved')])
  await expect.poll(() => [eu.values.at(-1), us.values.at(-1)]).toEqual(['eu-2', 'moved'])
  expect(us.values).toContain('held')
  expect([...eu.errors, ...us.errors]).toEqual([])
})

it('a Kafka member with a regex follows grants and revocations, and one that names a revoked topic is refused', async () => {
  const cluster = await SECURED_CLUSTER.deploy()
  const { rules } = cluster.admin.admin
  for (const topic of ['orders.eu', 'orders.us']) await cluster.createTopic(topic, { partitions: 1 })
  const user = await cluster.createUser('kafka', [GROUP, read('orders.eu')])
  const clients = await Promise.all(cluster.nodes.map((node) => kafkaClient(node, user)))
  let memberEpoch = 0
  /** Sends a heartbeat to every node and returns their error codes. Only the group's coordinator accepts it. */
  const heartbeat = async (fields: object = {}): Promise<number[]> => {
    const request = { groupId: 'billing', memberId: 'member', memberEpoch, topicPartitions: [], ...fields }
    const responses = await Promise.all(clients.map((client) => client.ask(CONSUMER_GROUP_HEARTBEAT, 1, request)))
    memberEpoch = responses.find(({ errorCode }) => errorCode === 0)?.memberEpoch ?? memberEpoch
    return responses.map(({ errorCode }) => errorCode)
  }
  const assigned = async (): Promise<unknown> => heartbeat().then(() => assignments(cluster))
  await (clients[0] as RawClient).ask(FIND_COORDINATOR, 3, { key: 'billing', keyType: 0, coordinatorKeys: [] })
  await expect.poll(() => heartbeat({ subscribedTopicRegex: 'orders\\..*', rebalanceTimeoutMs: 60_000 })).toContain(0)
  expect(await assigned()).toEqual({ raw: ['orders.eu-0'] })
  await rules.add([{ user: 'kafka', ...read('orders.us') }])
  await expect.poll(assigned).toEqual({ raw: ['orders.eu-0', 'orders.us-0'] })
  await rules.remove([{ user: 'kafka', resource: { topic: 'orders.eu' } }])
  await expect.poll(assigned).toEqual({ raw: ['orders.us-0'] })

  expect(await heartbeat({ subscribedTopicRegex: '', subscribedTopicNames: ['orders.us'] })).toContain(0)
  await rules.remove([{ user: 'kafka', resource: { topic: 'orders.us' } }])
  await expect.poll(() => heartbeat()).toContain(TOPIC_AUTHORIZATION_FAILED)
})
