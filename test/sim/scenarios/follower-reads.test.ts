/** Consumers that read from the follower in their rack, while that follower is stale, cut off, damaged or removed. */
import { describe, expect, it } from 'vitest'
import type { PartitionFetchResultMessage } from '../../../protocol/grpc/log-codec.ts'
import { addressOf } from '../node.ts'
import { play, type Scenario, type ScenarioOptions, TOPIC } from './scenario.ts'

type Roles = Readonly<Record<'leader' | 'near' | 'other' | 'controller', number>>

const REFUSED = { error: { code: 'NOT_LEADER' } }
const SLOW_ISR = { config: { replicaLagMaxMs: 30_000 } }

/** Starts with three records. `near` is the follower in the consumer's rack. */
function withRacks(options: ScenarioOptions, script: (s: Scenario, roles: Roles) => Promise<void>): Promise<void> {
  return play({ nodeCount: 4, hasRacks: true, ...options }, async (s) => {
    const [leader, near, other, controller] = s.nodesByController as [number, number, number, number]
    await s.place(leader, near, other)
    await s.send(3)
    await script(s, { leader, near, other, controller })
  })
}

/** Sends one fetch to a node, from the rack of node `from`. */
function fetchFrom(
  s: Scenario,
  nodeId: number,
  offset: number,
  { from = nodeId, maxWaitMs = 0 } = {},
): Promise<PartitionFetchResultMessage | undefined> {
  const position = { topic: TOPIC, topicId: Buffer.alloc(0), partition: 0, leaderEpochPlusOne: 0, lastEpochPlusOne: 0 }
  const partitions = [{ ...position, suspect: false, offset, maxBytes: 0 }]
  const connection = s.cluster.openClient().client.connection(addressOf(nodeId))
  return new Promise((resolve) => {
    const stream = connection.openFetch({ message: (response) => resolve(response.partitions[0]), closed: () => {} })
    stream.send({ correlationId: 1, maxWaitMs, minBytes: 1, maxBytes: 0, rack: `rack-${from}`, partitions })
  })
}

/** Starts a consumer in the rack of a node. Returns a function that waits until it has read exactly the first `count` offsets. */
function consume(s: Scenario, nodeId: number): (count: number, timeoutMs?: number) => Promise<void> {
  const offsets: number[] = []
  const read = async (): Promise<void> => {
    const { tm } = s.cluster.openClient('consumer', nodeId)
    await tm.admin.describeCluster()
    for await (const { offset } of tm.consumer(TOPIC, { start: 'earliest' })) offsets.push(Number(offset))
  }
  void read()
  return async (count, timeoutMs) => {
    await s.until(`the consumer has ${count} records`, () => offsets.length >= count, timeoutMs)
    expect(offsets).toEqual([...Array(count).keys()])
  }
}

function untilParkedOn(s: Scenario, nodeId: number): Promise<void> {
  return s.until(`a fetch is parked on node ${nodeId}`, () => s.replicaOn(s.node(nodeId)).parked.size > 0, 60_000)
}

describe('a follower with consumers', () => {
  it('receives each high watermark at once, but only while it has consumers', () =>
    withRacks({}, async (s, { leader, near }) => {
      const watchers = s.replicaOn(s.node(leader)).parked
      expect(watchers.size).toBe(0)
      for (let offset = 3; offset < 8; offset++) {
        let highWatermark: number | undefined
        void fetchFrom(s, near, offset, { maxWaitMs: 60_000 }).then((result) => (highWatermark = result?.highWatermark))
        await untilParkedOn(s, near)
        await s.send(1)
        await s.until('the record is delivered', () => highWatermark === offset + 1, 50)
      }
      await s.advance(11_000)
      await s.send(1)
      expect(watchers.size).toBe(0)
    }))

  it('reports no end offset below an acknowledged record', () =>
    withRacks({}, async (s, { near }) => {
      await s.send(1)
      expect(s.replicaOn(s.node(near)).highWatermark).toBe(3)
      expect(await s.cluster.run(fetchFrom(s, near, 3))).toMatchObject({ error: undefined, highWatermark: 4 })
    }))

  it('serves no uncommitted record', () =>
    withRacks(SLOW_ISR, async (s, { leader, near, other }) => {
      s.cut(other, [leader])
      await s.leave('p2')
      await s.until('the follower has the record', () => s.replicaOn(s.node(near)).log.logEndOffset === 4)
      expect(await s.cluster.run(fetchFrom(s, near, 3))).toMatchObject(REFUSED)
    }))

  it.each(['leader', 'controller'] as const)('ends a long poll when it is cut off from the %s', (role) =>
    withRacks(SLOW_ISR, async (s, roles) => {
      await s.advance(1000)
      const parked = fetchFrom(s, roles.near, 3, { maxWaitMs: 5000 })
      await untilParkedOn(s, roles.near)
      if (role === 'leader') s.holdCalls(roles.near, 'Replica/Fetch', 'answered to')
      else s.cut(roles.near, [roles.controller])
      expect(await s.cluster.run(parked)).toMatchObject(REFUSED)
    }),
  )

  it('leaves the compacted part of the log to the leader', () =>
    withRacks(
      { config: { compactionCheckMs: 200 }, configs: { 'cleanup.policy': 'compact', 'segment.ms': '1000' } },
      async (s, { leader, near }) => {
        s.acceptDeletion()
        await s.advance(2000)
        await s.send(1)
        await s.until('both have compacted', () => [leader, near].every((id) => s.replicaOn(s.node(id)).log.compactor.sparseBelow > 0))
        expect(await s.cluster.run(fetchFrom(s, near, 0))).toMatchObject(REFUSED)
        expect((await s.cluster.run(fetchFrom(s, leader, 0, { from: near })))?.batches).toHaveLength(1)
        expect(await s.cluster.run(fetchFrom(s, leader, 4, { from: near }))).toMatchObject({ preferredReplica: near })
      },
    ))
})

describe('a consumer with a rack', () => {
  it.each<[string, (s: Scenario, roles: Roles) => unknown]>([
    ['its follower dies', (s, { near }) => s.node(near).kill()],
    ['the leader dies', (s, { leader }) => s.node(leader).kill()],
    ['its follower becomes the leader', (s, { near }) => s.lead(near)],
    ['its follower is no longer a replica', (s, { leader, other, controller }) => s.place(leader, other, controller)],
  ])('reads every record once when %s', (_what, fault) =>
    withRacks({}, async (s, roles) => {
      const untilRead = consume(s, roles.near)
      await untilRead(3)
      await untilParkedOn(s, roles.near)
      await fault(s, roles)
      await s.send(3)
      await untilRead(6)
    }),
  )

  it('reads from the leader while it cannot reach its follower, and returns afterwards', () =>
    withRacks({}, async (s, { near }) => {
      const untilRead = consume(s, near)
      await untilRead(3)
      await untilParkedOn(s, near)
      s.cluster.split(['consumer'], [`n${near}`])
      await s.send(3)
      // A simulated connection attempt has no timeout of its own, so it lasts until the deadline of the fetch.
      await untilRead(6, 600_000)
      s.cluster.network.heal()
      await untilParkedOn(s, near)
    }))

  it('takes the end offset from the leader while a removed follower still reports a stale one', () =>
    withRacks({}, async (s, { leader, near, other }) => {
      const { tm } = s.cluster.openClient('consumer', near)
      await s.cluster.run(tm.admin.describeCluster())
      const tail = tm.consumer(TOPIC, { start: 'earliest' })
      void tail.run(() => {})
      await untilParkedOn(s, near)
      await s.advance(100)
      s.holdMetadata(near)
      s.holdCalls(near, 'Replica/Fetch', 'answered to')
      await s.place(leader, other)
      await s.send(1)
      const countToEnd = async (): Promise<number> => (await Array.fromAsync(tm.consumer(TOPIC, { start: 'earliest', end: 'now' }))).length
      expect(await s.cluster.run(fetchFrom(s, near, 3))).toMatchObject({ error: undefined, highWatermark: 3 })
      expect(await s.cluster.run(Promise.all([countToEnd(), tail.lag()]))).toMatchObject([4, [{ highWatermark: 4n, lag: 1n }]])
      await s.cluster.run(tail.close())
    }))

  it('gets a batch that is corrupt on its follower from the leader', () =>
    withRacks({ tailCacheBytes: 0, config: { scrubPeriodMs: 0 } }, async (s, { near }) => {
      s.cluster.oracles.expectsError = (nodeId) => nodeId === near
      await s.cluster.run(s.node(near).disk.flip(`/data/topics/${TOPIC}-0/${'0'.repeat(20)}.log`, 70))
      await consume(s, near)(3)
      await s.until('the replica is rebuilt', () => s.countOf('replica.set-aside', near) === 1)
    }))
})
