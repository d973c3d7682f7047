/** Explicit record deletion (`deleteRecords`) on a replicated partition. */
import { describe, expect, it } from 'vitest'
import { play, type Scenario, TOPIC } from './scenario.ts'

it('records do not reappear after a failover once their deletion is acknowledged', () =>
  play({}, async (s) => {
    await s.send(10)
    s.acceptLoss()
    const { leader } = s
    expect(await s.cluster.run(s.admin.deleteRecords(TOPIC, 0, 6n))).toBe(6n)
    leader.kill()
    await s.until('another leads', () => s.state.leader > 0 && s.state.leader !== leader.nodeId)
    await s.until('it knows that it does', () => s.cluster.leaderOf(TOPIC) !== undefined)
    expect(s.replicaOn(s.leader).log.logStartOffset).toBe(6)
  }))

it('followers of an idle partition learn its new log start while other partitions of its leader are busy', () =>
  play({}, async (s) => {
    await s.send(10)
    s.acceptLoss()
    // Every node leads one partition, so no replica fetch ever waits until its timeout.
    await s.cluster.run(s.admin.createTopic('busy', { partitions: 3, replicas: 3 }))
    const producer = s.cluster.openClient('busy').tm.producer()
    const writeFor = async (rounds: number): Promise<void> => {
      for (let round = 0; round < rounds; round++) {
        await s.cluster.run(Promise.all([0, 1, 2].map((partition) => producer.send('busy', { value: 'x', partition }))))
        await s.advance(50)
      }
    }
    await writeFor(3)
    const deletion = s.admin.deleteRecords(TOPIC, 0, 6n)
    await writeFor(20)
    expect(s.followers.map((node) => s.replicaOn(node).log.logStartOffset)).toEqual([6, 6])
    expect(await s.cluster.run(deletion)).toBe(6n)
  }))

describe('a new leader that does not know the high watermark yet', () => {
  /** Restarts all nodes, and sends the request once a leader is elected but before any replica fetch has reached it. */
  const requestEarly = <T>(ask: (s: Scenario) => Promise<T>, expected: T): Promise<void> =>
    play({}, async (s) => {
      await s.send(10)
      for (const node of s.cluster.nodes) node.kill()
      const holds = s.cluster.nodes.map(({ nodeId }) => s.holdCalls(nodeId, 'Replica/Fetch', 'asked by'))
      for (const node of s.cluster.nodes) node.start()
      await s.until('one leads', () => s.cluster.nodes.some((node) => s.cluster.partitionOf(node, TOPIC)?.isLeader))
      const answer = ask(s)
      await s.advance(500)
      for (const hold of holds) hold.release()
      expect(await s.cluster.run(answer)).toEqual(expected)
    })

  it('delays a timestamp lookup until it does', () =>
    requestEarly((s) => s.admin.offsetsForTimestamp(TOPIC, 0), [{ partition: 0, offset: 0n }]))

  it.each([10n, 'all'] as const)('delays a deletion up to %s until it does', (before) =>
    requestEarly((s) => {
      s.acceptLoss()
      return s.admin.deleteRecords(TOPIC, 0, before)
    }, 10n),
  )
})
