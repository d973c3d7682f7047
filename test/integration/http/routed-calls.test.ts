/** The gRPC methods that need a partition leader, called over HTTP. Any node forwards them, except for Produce and Fetch. */
import { setTimeout as delay } from 'node:timers/promises'
import { describe, expect, it } from 'vitest'
import { BatchBuilder } from '../../../protocol/records/batch-builder.ts'
import { type Deployment, SECURED_CLUSTER, TOPOLOGIES } from '../topologies.ts'
import { NEVER_MS } from '../../support/timeouts.ts'

const QUEUE = { group: 'mailers', topic: 'emails', partition: 0 }

async function call(cluster: Deployment, name: string, request: object, headers = {}): Promise<unknown> {
  const init = { method: 'POST', headers: { 'content-type': 'application/json', ...headers }, body: JSON.stringify(request) }
  return (await cluster.fetch(`/tidemark.v1.${name}`, init)).json()
}

function job(value: string): object {
  return { record: { value: Buffer.from(value).toString('base64') } }
}

function latest(topic: string, partition: number): object {
  return { topic, partition, position: 'OFFSET_POSITION_LATEST' }
}

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  it('serves Produce and a long-polling Fetch on the leader, and refers other nodes to it', async () => {
    const cluster = await deploy()
    await cluster.createTopic('events', { partitions: 1 })
    const leader = await cluster.leaderOf('events')
    const callAt = async (node: typeof leader, name: string, request: object): Promise<unknown> => {
      const headers = { ...cluster.user?.headers, 'content-type': 'application/json' }
      return (await fetch(cluster.url(`/tidemark.v1.${name}`, node), { method: 'POST', headers, body: JSON.stringify(request) })).json()
    }
    const builder = new BatchBuilder()
    builder.append(null, Buffer.from('first'), Date.now())
    const target = { topic: 'events', partition: 0 }
    const produce = { partitions: [{ ...target, batch: builder.buildSync().toString('base64') }] }
    const poll = { maxWaitMs: NEVER_MS, minBytes: 1, partitions: [target] }

    const fetched = callAt(leader, 'Log/Fetch', poll)
    expect(await callAt(leader, 'Log/Produce', produce)).toMatchObject({ partitions: [{ baseOffset: '0' }] })
    expect(await fetched).toMatchObject({ partitions: [{ highWatermark: '1' }] })

    const notLeader = { partitions: [{ error: { code: 'NOT_LEADER' } }] }
    for (const node of cluster.nodes.filter((one) => one !== leader)) {
      expect(await callAt(node, 'Log/Produce', produce)).toMatchObject(notLeader)
      expect(await callAt(node, 'Log/Fetch', poll)).toMatchObject(notLeader)
    }
  })

  it('lists offsets, and peeks at, leases and settles jobs', async () => {
    const cluster = await deploy()
    await cluster.createTopic('emails', { partitions: 2 })
    const producer = cluster.tm.producer()
    await producer.send('emails', { value: 'first', partition: 0 })

    const partitions = [latest('emails', 1), latest('nothing', 0), latest('emails', 0), latest('emails', 2)]
    expect(await call(cluster, 'Log/ListOffsets', { partitions })).toMatchObject({
      partitions: [
        { found: true, offset: '0' },
        { error: { code: 'UNKNOWN_TOPIC' } },
        { found: true, offset: '1' },
        { error: { code: 'UNKNOWN_PARTITION' } },
      ],
    })
    expect(await call(cluster, 'Queues/PeekJobs', QUEUE)).toMatchObject({ jobs: [{ state: 'ready', ...job('first') }] })
    const work = { ...QUEUE, worker: 'a', maxJobs: 1, correlationId: '7' }
    expect(await call(cluster, 'Queues/Work', work)).toMatchObject({ correlationId: '7', jobs: [job('first')] })
    expect(await call(cluster, 'Queues/PeekJobs', QUEUE)).toMatchObject({ jobs: [{ state: 'leased', worker: 'a' }] })
    const settlements = [{ offset: 0, attempt: 1, outcome: 'JOB_OUTCOME_DONE' }]
    expect(await call(cluster, 'Queues/Work', { ...work, maxJobs: 0, settlements })).toMatchObject({ lost: [] })
    expect(await call(cluster, 'Queues/PeekJobs', QUEUE)).toMatchObject({ jobs: [] })

    const longPoll = call(cluster, 'Queues/Work', { ...work, maxWaitMs: NEVER_MS })
    // Wait longer than one long poll from the entry node to the leader, so that the entry node has to poll again.
    if (cluster.nodes.length > 1) await delay(2500)
    await producer.send('emails', { value: 'second', partition: 0 })
    expect(await longPoll).toMatchObject({ jobs: [job('second')] })

    expect(await call(cluster, 'Queues/Work', { ...work, worker: '' })).toMatchObject({ error: { code: 'INVALID_REQUEST' } })
    expect(await call(cluster, 'Queues/PeekJobs', { ...QUEUE, partition: 2 })).toMatchObject({ error: { code: 'UNKNOWN_PARTITION' } })
  })
})

it("applies the caller's permissions, and succeeds during a failover", async () => {
  const cluster = await SECURED_CLUSTER.deploy({ failover: true })
  await cluster.createTopic('emails', { partitions: 1 })
  await cluster.tm.producer().send('emails', { value: 'first' })
  const calls = (topic: string, headers = {}): Promise<unknown[]> =>
    Promise.all([
      call(cluster, 'Log/ListOffsets', { partitions: [latest(topic, 0)] }, headers),
      call(cluster, 'Queues/PeekJobs', { ...QUEUE, topic }, headers),
      call(cluster, 'Queues/Work', { ...QUEUE, topic, worker: 'a', maxJobs: 1, maxWaitMs: 30_000 }, headers),
    ])
  const { headers } = await cluster.createUser('outsider', [{ operation: 'read', group: 'mailers' }])
  const denied = { error: { code: 'TOPIC_AUTHORIZATION_FAILED' } }
  for (const topic of ['emails', 'nothing']) expect(await calls(topic, headers)).toMatchObject([{ partitions: [denied] }, denied, denied])

  const leader = await cluster.leaderOf('emails')
  const [, responses] = await Promise.all([leader.stop(), calls('emails')])
  expect(responses).toMatchObject([{ partitions: [{ offset: '1' }] }, { jobs: [job('first')] }, { jobs: [job('first')] }])
})
