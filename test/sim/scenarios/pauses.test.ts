/** A group is paused while the leader of its topic cannot apply metadata changes. */
import { expect, it } from 'vitest'
import type { Broker } from '../../../broker/broker.ts'
import { nodeContext } from '../../../broker/records/node-context.ts'
import { receiveJobs } from '../../../broker/queues/operations/jobs.ts'
import { alterConfigs } from '../../../broker/topics/operations/configs.ts'
import { SIM_CONFIG } from '../cluster.ts'
import { play, TOPIC } from './scenario.ts'

it('a leader that has missed a confirmed pause delivers no job', () =>
  play({ replicas: 1, config: { queues: { ...SIM_CONFIG.queues, statePartitions: 1 } } }, async (s) => {
    const brokerOf = (nodeId: number) => s.node(nodeId).life?.inside?.broker() as Broker
    const receiveAt = (nodeId: number) => {
      const wanted = { max: 1, leaseMs: 60_000, attemptsMax: 5, isOrdered: false, fromEnd: false }
      const worker = { topic: TOPIC, group: 'g', worker: 'w' }
      return s.cluster.run(receiveJobs(nodeContext(brokerOf(nodeId), 'test'), brokerOf(nodeId), worker, wanted, 10_000))
    }
    await s.send(2)
    expect(await receiveAt(s.leader.nodeId)).toHaveLength(1)
    const [first, second, controller] = s.nodesByController as [number, number, number]
    const stale = s.cluster.stateOf('__queue_state')?.leader === first ? second : first
    await s.place(stale)
    await s.advance(1000)

    const metadata = s.holdMetadata(stale)
    const resources = [{ resource: { scope: 'group', name: 'g' }, set: { paused: 'true' }, reset: [] }] as const
    const context = { ...nodeContext(brokerOf(controller), 'test'), isForwarded: false }
    await s.cluster.run(alterConfigs(context, brokerOf(controller), { resources, validateOnly: false }))
    expect(await receiveAt(stale).catch(() => [])).toEqual([])
    metadata.release()
  }))
