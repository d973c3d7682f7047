/** A @platformatic/kafka consumer that refreshes its metadata after its coordinator has gone, and before its next heartbeat. */
import { Admin, Consumer } from '@platformatic/kafka'
import kafkajs from 'kafkajs'
import { expect, it, onTestFinished } from 'vitest'
import { authority } from '../tls-support.ts'
import { Deployment } from '../topologies.ts'

it('finds the new coordinator, while other clients see only live brokers', async () => {
  const cluster = await Deployment.secured({ failover: true })
  const { tm, entry, nodes } = cluster
  await cluster.createTopic('orders', { partitions: 1 })
  await tm.producer().send('orders', { value: 'first' })
  const login = { username: 'token', password: cluster.user?.token ?? '' }
  const tls = { ca: authority.cert }
  const sasl = { mechanism: 'PLAIN', ...login } as const
  const options = { clientId: 'test', bootstrapBrokers: [entry.address], tls, sasl, retries: 100, retryDelay: 200 }
  const consumers = Array.from({ length: 8 }, (_, at) => new Consumer({ ...options, groupId: `group-${at}` }))
  const admin = new Admin(options)
  onTestFinished(async () => {
    await Promise.all([admin, ...consumers].map((client) => client.close()))
  })
  const coordinators = await Promise.all(consumers.map((consumer) => consumer.findGroupCoordinator()))
  const lost = nodes.find((node) => node !== entry && coordinators.includes(node.nodeId)) as typeof entry
  const { groupId } = consumers[coordinators.indexOf(lost.nodeId)] as Consumer
  // The first consumer has named its software only to the lost node, and the second to a surviving node.
  const members = [[lost, entry], [entry]].map(
    (known) => new Consumer({ ...options, groupId, bootstrapBrokers: known.map(({ address }) => address) }),
  )
  consumers.push(...members)
  for (const member of members) expect(await member.findGroupCoordinator()).toBe(lost.nodeId)
  await tm.admin.groups.resetOffsets(groupId, 'latest', { topics: [{ topic: 'orders' }] })

  await lost.stop()
  const brokerCount = async (topics: string[]) => (await admin.metadata({ topics, forceUpdate: true })).brokers.size
  await expect.poll(() => brokerCount([])).toBe(2)
  const resume = async (member: Consumer) => {
    member.topics.track('orders')
    await member.metadata({ topics: ['orders'], forceUpdate: true })
    return (await member.listCommittedOffsets({ topics: [{ topic: 'orders', partitions: [0] }] })).get('orders')
  }
  expect(await Promise.all(members.map(resume))).toEqual([[1n], [1n]])

  expect(await brokerCount([])).toBe(2)
  const security = { ssl: tls, sasl: { mechanism: 'plain', ...login } } as const
  const kafka = new kafkajs.Kafka({ brokers: [entry.address], ...security, connectionTimeout: 20_000, logLevel: kafkajs.logLevel.NOTHING })
  const other = kafka.admin()
  onTestFinished(() => other.disconnect())
  // This refreshes the metadata with the topic's name, and `listGroups` then asks every broker.
  await other.fetchTopicOffsets('orders')
  await other.listGroups()
  await expect.poll(() => brokerCount(['orders'])).toBe(2)
})
