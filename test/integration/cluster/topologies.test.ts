/** Tests the fixture itself. Tests on the secured cluster are only meaningful if their requests are authenticated and forwarded. */
import { expect, it } from 'vitest'
import { SECURED_CLUSTER } from '../topologies.ts'

it('the entry node requires credentials and leads no partition of any topic', async () => {
  const cluster = await SECURED_CLUSTER.deploy()
  await cluster.createTopic('jobs', { partitions: 6 })
  const post = { method: 'POST', headers: { 'content-type': 'application/json' } }
  expect((await cluster.fetch('/topics/jobs/records', { ...post, body: '{"value":"a","delay":"1h"}' })).status).toBe(200)
  expect((await cluster.fetch('/queues/jobs/receive', { ...post, body: '{"group":"g"}' })).status).toBe(200)
  await cluster.tm.admin.groups.resetOffsets('readers', 'earliest', { topics: [{ topic: 'jobs' }] })

  expect((await fetch(cluster.url('/topics/jobs/records'))).status).toBe(401)
  const topics = ['jobs', '__audit', '__scheduled', '__queue_state', '__consumer_offsets']
  for (const topic of topics) {
    const { partitions } = await cluster.admin.admin.describeTopic(topic)
    expect(
      partitions.flatMap(({ replicas }) => replicas),
      topic,
    ).not.toContain(cluster.entry.nodeId)
  }
})

it('with failover, the entry node holds replicas but leads none of them', async () => {
  const cluster = await SECURED_CLUSTER.deploy({ failover: true })
  await cluster.createTopic('orders', { partitions: 3 })
  for (const { leader, replicas } of (await cluster.tm.admin.describeTopic('orders')).partitions) {
    expect(replicas).toContain(cluster.entry.nodeId)
    expect(leader).not.toBe(cluster.entry.nodeId)
  }
})
