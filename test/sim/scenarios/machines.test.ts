/** Machines with two nodes. Nodes 1 and 1001 share one, as do 2 and 1002, and 3 and 1003. */
import { describe, expect, it } from 'vitest'
import { play, TOPIC } from './scenario.ts'

describe('a move within a machine', () => {
  it('acknowledges no record that only this machine has, and fails over when the machine is lost', () =>
    play({ nodesPerMachine: 2 }, async (s) => {
      await s.place(1, 1002, 1003)
      await s.send(3)
      for (const nodeId of [1002, 1003]) s.node(nodeId).kill()
      await s.untilInSync(1)
      await s.cluster.run(s.admin.cluster.reassign(TOPIC, 0, [1001, 1002, 1003]))
      await s.untilInSync(1, 1001)
      const sent = s.producer().send(TOPIC, 'k')
      await s.advance(2000)
      expect(s.history.acknowledgedCount).toBe(3)
      expect(s.state.elr).not.toEqual([])
      for (const nodeId of [1, 1001]) s.node(nodeId).losePower(true)
      for (const nodeId of [1002, 1003]) s.node(nodeId).start()
      expect(await s.cluster.run(sent)).toMatchObject({ outcome: 'ok' })
    }))

  it('keeps a single replica writable although min.insync.replicas is higher', () =>
    play({ nodeCount: 1, nodesPerMachine: 2, replicas: 1, configs: { 'min.insync.replicas': '2' } }, async (s) => {
      await s.place(1)
      s.node(1001).kill()
      await s.cluster.run(s.admin.cluster.reassign(TOPIC, 0, [1001]))
      await s.send(3)
      s.node(1001).start()
      await s.untilInSync(1001)
    }))
})

it('stops the first node of a machine without waiting for the sessions of its stopped nodes', () =>
  play({ nodesPerMachine: 2, isShipped: true }, async (s) => {
    await s.place(1001, 2, 3)
    for (const nodeId of [1001, 1]) await s.cluster.run(s.node(nodeId).stop())
    expect(s.countOf('nodes.fenced')).toBe(0)
    expect(s.state.leader).toBe(2)
  }))
