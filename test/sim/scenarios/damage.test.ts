/** Bit flips, unreadable sectors and truncated files on one replica. */
import { describe, expect, it } from 'vitest'
import { CONSUMER_OFFSETS_TOPIC } from '../../../protocol/naming/internal-topics.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { partitionForKey } from '../../../protocol/records/partitioner.ts'
import type { SimNode } from '../node.ts'
import { GroupReader } from './group-reader.ts'
import { play, type Scenario, TOPIC } from './scenario.ts'

const DIRECTORY = `/data/topics/${TOPIC}-0`
const SEGMENT = `${DIRECTORY}/${'0'.repeat(20)}.log`

/** Cluster options that disable the cache of recent batches, so that reads go to the disk, and the background scrubber. */
const COLD = { tailCacheBytes: 0, config: { scrubPeriodMs: 0 } } as const

/** Byte positions of fields within a batch. Corruption of each field is detected in a different way. */
const VALUE = 70
const LENGTH = 9
const BASE_OFFSET = 7
const LEADER_EPOCH = 15

/** Flips a bit of a batch on one node. */
async function flip(s: Scenario, node: SimNode, offset: number, inBatch = VALUE): Promise<void> {
  let position = 0
  const { log } = s.replicaOn(node)
  for (let next = 0; next < offset; next++) position += (await s.cluster.run(log.read(next, 1, log.logEndOffset)))[0]?.length ?? 0
  await s.cluster.run(node.disk.flip(SEGMENT, position + inBatch))
}

/** Sends each record in its own batch. */
async function sendOneByOne(s: Scenario, count: number): Promise<void> {
  for (let left = count; left > 0; left--) await s.send(1)
}

/** Allows these nodes to log corruption at level error. */
function expectDamage(s: Scenario, ...nodeIds: number[]): void {
  const events = new Set(['replica.damaged', 'partition.open-failed', 'replica.set-aside', 'replica.postponed'])
  s.cluster.oracles.expectsError = (nodeId, event) => nodeIds.includes(nodeId) && events.has(event)
}

async function placeApart(s: Scenario): Promise<[SimNode, SimNode, SimNode]> {
  const [a, b, c] = s.nodesByController as [number, number, number]
  await s.place(a, b, c)
  return [s.node(a), s.node(b), s.node(c)]
}

/** Restarts a node after it has left the ISR, and waits until it rejoins. */
async function startAgain(s: Scenario, node: SimNode): Promise<void> {
  await s.until('it is out', () => !s.state.isr.includes(node.nodeId))
  node.start()
  await s.until('all are in sync', () => s.state.isr.length === 3)
}

async function untilRebuilt(s: Scenario, node: SimNode, end: number): Promise<void> {
  await s.until('the damaged copy has been fetched anew', () => {
    const replica = s.cluster.partitionOf(node, TOPIC)
    return s.countOf('replica.set-aside', node.nodeId) === 1 && s.state.isr.length === 3 && replica?.log.flushedOffset === end
  })
}

describe("a bit flip in a leader's log", () => {
  it.each([
    ['a value', VALUE],
    ['a length', LENGTH],
    ['an offset', BASE_OFFSET],
    ['a leader epoch', LEADER_EPOCH],
  ])('in %s reaches no follower: leadership moves, and the replica is rebuilt', (_what, inBatch) =>
    play({ nodeCount: 4, ...COLD }, async (s) => {
      const [leader, , away] = await placeApart(s)
      await sendOneByOne(s, 3)
      away.kill()
      await s.until('it is out', () => !s.state.isr.includes(away.nodeId))
      await sendOneByOne(s, 6)
      expectDamage(s, leader.nodeId, away.nodeId)
      await flip(s, leader, 5, inBatch)
      away.start()
      await s.until('another leads', () => s.state.leader > 0 && s.state.leader !== leader.nodeId)
      await untilRebuilt(s, leader, 9)
      expect(s.countOf('replica.damaged', leader.nodeId)).toBe(1)
      expect(s.countOf('replica.damaged', away.nodeId)).toBe(0)
      await s.send(2)
    }),
  )

  it('reaches no consumer, which continues on the new leader', () =>
    play({ nodeCount: 4, ...COLD }, async (s) => {
      const [leader] = await placeApart(s)
      await sendOneByOne(s, 6)
      expectDamage(s, leader.nodeId)
      await flip(s, leader, 3)
      const { leaderEpoch } = s.state
      s.follow()
      await s.until('it has read everything', () => s.history.readCount === 6)
      // Compare epochs, because the node is the preferred leader and may be leader again by now.
      expect(s.state.leaderEpoch).toBeGreaterThan(leaderEpoch)
      await untilRebuilt(s, leader, 6)
    }))

  it('is reported and the replica kept while no other complete replica is up, and intact records are served', () =>
    play({ nodeCount: 5, ...COLD }, async (s) => {
      const [leader, b, c] = await placeApart(s)
      await sendOneByOne(s, 6)
      for (const node of [b, c]) node.kill()
      await s.until('it is alone', () => s.state.isr.join() === `${leader.nodeId}`)
      expectDamage(s, leader.nodeId)
      await flip(s, leader, 3)
      const { tm } = s.cluster.openClient('reader')
      const read: string[] = []
      const reading = tm.consumer(TOPIC, { start: 'earliest' }).run(({ value }) => void read.push(String(value)))
      await expect(s.cluster.run(reading)).rejects.toMatchObject({ code: 'CORRUPT_LOG' })
      expect(read).toHaveLength(3)
      expect(s.state.leader).toBe(leader.nodeId)
      expect(s.countOf('replica.kept', leader.nodeId)).toBe(1)
      for (const node of [b, c]) node.start()
      await untilRebuilt(s, leader, 6)
    }))

  it("does not block a group's offsets: leadership moves away from the unreadable replica", () =>
    play({ ...COLD, nodeCount: 4 }, async (s) => {
      const reader = new GroupReader(s)
      reader.begin()
      await s.send(5)
      await s.until('the group has read all', () => reader.next === 5, 60_000)
      await s.advance(3000)
      await s.cluster.run(reader.end())
      const number = partitionForKey('murmur3', Buffer.from('billing'), 2)
      const leader = s.cluster.leaderOf(CONSUMER_OFFSETS_TOPIC, number) as SimNode
      const next = s.cluster.stateOf(CONSUMER_OFFSETS_TOPIC, number)?.replicas.find((id) => id !== leader.nodeId) as number
      const damaged = s.node(next)
      s.cluster.oracles.expectsError = () => true
      await s.cluster.run(damaged.disk.flip(`/data/topics/${CONSUMER_OFFSETS_TOPIC}-${number}/${'0'.repeat(20)}.log`, VALUE))
      leader.kill()
      await s.until('it reads the damaged copy', () => s.said.some(({ event }) => event === 'groups.broken'), 60_000)
      await s.until(
        'a sound one leads',
        () => !['', next].includes(s.cluster.leaderOf(CONSUMER_OFFSETS_TOPIC, number)?.nodeId ?? ''),
        20_000,
      )
    }))
})

describe("a bit flip in a follower's log", () => {
  it('is detected within a scrub period, and the replica is rebuilt', () =>
    play({ nodeCount: 4, ...COLD, config: { scrubPeriodMs: 5000 } }, async (s) => {
      const [leader, follower] = await placeApart(s)
      await sendOneByOne(s, 6)
      await s.advance(6000)
      expect(s.countOf('replica.damaged')).toBe(0)
      expectDamage(s, follower.nodeId)
      const flippedAtMs = s.cluster.time.nowMs
      await flip(s, follower, 2)
      await s.until('it has been found', () => s.countOf('replica.damaged', follower.nodeId) === 1)
      // Allow two scrub periods: if the scrubber read the batch just before the flip, only its next pass detects it.
      expect(s.cluster.time.nowMs - flippedAtMs).toBeLessThan(2 * 5000)
      await untilRebuilt(s, follower, 6)
      expect(s.state.leader).toBe(leader.nodeId)
      expect(s.countOf('replica.damaged')).toBe(1)
    }))

  it('is repaired even if it is the only follower and min.insync.replicas is 2', () =>
    play({ nodeCount: 4, ...COLD, replicas: 2, configs: { 'min.insync.replicas': '2' }, config: { scrubPeriodMs: 2000 } }, async (s) => {
      const [a, b] = s.nodesByController as [number, number]
      await s.place(a, b)
      await sendOneByOne(s, 6)
      expectDamage(s, b)
      await flip(s, s.node(b), 2)
      await s.until('it has been fetched anew', () => s.countOf('replica.set-aside', b) === 1 && s.state.isr.length === 2)
      expect(s.replicaOn(s.node(b)).log.logEndOffset).toBe(6)
      await s.send(2)
    }))
})

describe('a corrupt replica that has just caught up', () => {
  it.each(['its node', 'the controller'])(
    'is not wiped while it may be in the ISR, although %s has not yet learned that it is in sync',
    (who) =>
      play({ nodeCount: 5, ...COLD, replicas: 2, configs: { 'min.insync.replicas': '1' } }, async (s) => {
        await s.place(4, 5)
        const [leader, follower] = [s.node(4), s.node(5)]
        await s.send(5)
        follower.kill()
        await s.until('it is out', () => s.state.isr.join() === '4')
        await s.send(5)
        follower.start()
        await s.until('it is open, and behind', () => s.cluster.partitionOf(follower, TOPIC) !== undefined)
        const isLetIn = who === 'its node'
        const hold = isLetIn
          ? s.holdCalls(5, 'Controller/FetchMetadata', 'answered to')
          : s.holdCalls(4, 'Controller/AlterPartitions', 'asked by')
        await s.until('it is to be let in', () => (isLetIn ? s.state.isr.length === 2 : hold.count > 0))
        const { log, metadata } = s.replicaOn(follower)
        expect([log.flushedOffset, metadata.isr]).toEqual([10, [4]])
        expectDamage(s, 5)
        log.damaged(new TidemarkError('CORRUPT_LOG', 'a bit has flipped'))
        await s.advance(100)
        hold.release()
        await s.advance(10)
        leader.kill()
        await s.until('the leader is gone', () => s.state.leader !== 4)
        // The final checks of the scenario verify that no record is lost.
      }),
  )
})

describe('files of a node that was killed', () => {
  it('get their missing or mismatched indexes rebuilt', () =>
    play({ nodeCount: 4, ...COLD, configs: { 'segment.ms': '1s', 'index.interval.bytes': '512B' } }, async (s) => {
      const [, follower] = await placeApart(s)
      for (let round = 0; round < 4; round++) {
        await sendOneByOne(s, 15)
        await s.advance(1100)
      }
      follower.kill()
      const names = (await follower.disk.files.list(DIRECTORY)).filter((name) => name.endsWith('.index')).sort()
      expect(names.length).toBeGreaterThan(2)
      const [first, second] = names as [string, string]
      await follower.disk.files.remove(`${DIRECTORY}/${first}`)
      await follower.disk.files.rename(`${DIRECTORY}/${names[2]}`, `${DIRECTORY}/${second}`)
      await startAgain(s, follower)
      await s.lead(follower.nodeId)
      s.follow()
      await s.until('everything can be read there', () => s.history.readCount === 60)
      expect(s.countOf('replica.damaged')).toBe(0)
    }))

  it('that lost durable data are not silently truncated: the replica leaves the ISR and ELR and is rebuilt', () =>
    play({ nodeCount: 4, ...COLD, configs: { 'min.insync.replicas': '3' } }, async (s) => {
      const [leader, follower, other] = await placeApart(s)
      await sendOneByOne(s, 6)
      await s.cluster.run(follower.stop())
      const handle = await follower.disk.files.open(SEGMENT, 'readWrite')
      await handle.truncate(100)
      await handle.datasync()
      await handle.close()
      expectDamage(s, follower.nodeId)
      await s.until('it is eligible', () => s.state.elr.includes(follower.nodeId) || !s.state.isr.includes(follower.nodeId))
      follower.start()
      await untilRebuilt(s, follower, 6)
      expect(s.countOf('partition.open-failed', follower.nodeId) + s.countOf('replica.set-aside', follower.nodeId)).toBeGreaterThan(0)
      expect([leader, other].map((node) => s.replicaOn(node).log.logEndOffset)).toEqual([6, 6])
    }))

  it('that end in a partial, unacknowledged batch are truncated there', () =>
    play({ nodeCount: 4, ...COLD }, async (s) => {
      const [, follower] = await placeApart(s)
      await sendOneByOne(s, 6)
      follower.kill()
      const { sizeBytes } = (await follower.disk.files.stat(SEGMENT)) ?? { sizeBytes: 0 }
      const handle = await follower.disk.files.open(SEGMENT, 'readWrite')
      await handle.write([Buffer.alloc(30, 7)], sizeBytes)
      await handle.close()
      await startAgain(s, follower)
      expect(s.replicaOn(follower).log.logEndOffset).toBe(6)
      expect(s.countOf('segment.tail-cut', follower.nodeId)).toBe(1)
    }))
})

describe('an unreadable sector', () => {
  /** Makes the next read of the segment fail, whichever component reads it. */
  function loseSector({ disk }: SimNode): void {
    disk.files.inject({ operation: 'read', code: 'EIO', pathEnd: SEGMENT })
  }

  it("in a leader's log does not block consumers: leadership moves, and the replica is rebuilt", () =>
    play({ nodeCount: 4, ...COLD }, async (s) => {
      const [leader] = await placeApart(s)
      await sendOneByOne(s, 6)
      expectDamage(s, leader.nodeId)
      const { leaderEpoch } = s.state
      loseSector(leader)
      s.follow()
      await s.until('it has read everything', () => s.history.readCount === 6)
      await untilRebuilt(s, leader, 6)
      expect(s.state.leaderEpoch).toBeGreaterThan(leaderEpoch)
    }))

  it("in a leader's log is detected by a follower's fetch", () =>
    play({ nodeCount: 4, ...COLD }, async (s) => {
      const [leader, , away] = await placeApart(s)
      away.kill()
      await s.until('it is out', () => !s.state.isr.includes(away.nodeId))
      await sendOneByOne(s, 6)
      expectDamage(s, leader.nodeId, away.nodeId)
      loseSector(leader)
      away.start()
      await untilRebuilt(s, leader, 6)
      expect(s.countOf('replica.damaged', away.nodeId)).toBe(0)
    }))

  it("in a follower's log is detected within a scrub period", () =>
    play({ nodeCount: 4, ...COLD, config: { scrubPeriodMs: 5000 } }, async (s) => {
      const [, follower] = await placeApart(s)
      await sendOneByOne(s, 6)
      expectDamage(s, follower.nodeId)
      loseSector(follower)
      await untilRebuilt(s, follower, 6)
    }))

  it('does not prevent the node from starting, or its other partitions from joining the ISR', () =>
    play({ nodeCount: 4, ...COLD }, async (s) => {
      const [, follower] = await placeApart(s)
      await s.cluster.run(s.admin.createTopic('other', { partitions: 1, replicas: 4 }))
      await sendOneByOne(s, 6)
      follower.kill()
      await s.until('it is out', () => !s.state.isr.includes(follower.nodeId))
      expectDamage(s, follower.nodeId)
      loseSector(follower)
      const life = follower.start()
      await s.until('all are in sync', () => s.state.isr.length === 3 && s.cluster.stateOf('other')?.isr.length === 4)
      expect(life.failure).toBeUndefined()
      expect(s.countOf('storage.failed')).toBe(0)
    }))
})
