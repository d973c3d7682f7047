/** Webhook leases are short, whatever the request timeout. */
import { expect, it } from 'vitest'
import { SECURED_CLUSTER } from '../topologies.ts'
import { ALLOW_RECEIVERS, Receiver, subscribe } from './push-support.ts'

it('a request whose lease cannot be extended is aborted, and its record is sent again in order without waiting for the timeout', async () => {
  const cluster = await SECURED_CLUSTER.deploy({ settings: ALLOW_RECEIVERS, failover: true })
  await cluster.createTopic('orders', { partitions: 1 })
  const receiver = await Receiver.start()
  receiver.reply = (_, response) => {
    if (receiver.received.length > 1) response.end()
  }
  await subscribe({ cluster, topic: 'orders', name: 'billing' }, receiver.url, { timeoutMs: 600_000 })
  await cluster.tm.producer().send(
    'orders',
    ['first', 'second'].map((value) => ({ key: 'k', value })),
  )
  await receiver.count(1)

  // Stop the other nodes, so that the leader cannot commit a lease extension.
  const leader = await cluster.leaderOf('orders')
  const others = cluster.nodes.filter((node) => node !== leader)
  await Promise.all(others.map((node) => node.stop()))
  await expect.poll(() => receiver.open).toBe(0)
  await Promise.all(others.map((node) => cluster.start(node)))

  await receiver.count(3)
  expect(receiver.bodies).toEqual(['first', 'first', 'second'])
  expect(receiver.openMax).toBe(1)
})
