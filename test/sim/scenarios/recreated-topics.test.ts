/** Offset lookups at a leader that does not know yet that its topic was deleted and created again. */
import { expect, it } from 'vitest'
import type { Broker } from '../../../broker/broker.ts'
import { listOffsetsAtLeaders } from '../../../broker/queues/operations/at-leader.ts'
import { lookUpPositions } from '../../../broker/records/log-positions.ts'
import { nodeContext } from '../../../broker/records/node-context.ts'
import { play, type Scenario } from './scenario.ts'

const NAME = 'again'
const FIRST = { topic: NAME, partition: 0, leaderEpoch: undefined, target: { kind: 'timestamp', timestampMs: 1 } } as const

/** Each looks for the first record, and returns what it has found, or its error. */
const LOOKUPS: Record<string, (s: Scenario, broker: Broker) => Promise<unknown>> = {
  'a coordinator': async (_, broker) => {
    const [position] = await lookUpPositions(broker, [FIRST])
    // The leader may still be opening the new partition.
    return position instanceof Error ? (position.retriable ? undefined : position) : position?.found
  },
  'a forwarding node': async (_, broker) => {
    const [result] = await listOffsetsAtLeaders(nodeContext(broker, 'test'), broker, [FIRST])
    return result?.error ?? result?.found
  },
  'a client': async (s) => (await s.admin.offsetsForTimestamp(NAME, new Date(1)))[0]?.offset,
}

async function createOn(s: Scenario, nodeId: number): Promise<void> {
  for (let attempt = 0; attempt < 30; attempt++) {
    await s.cluster.run(s.admin.createTopic(NAME, { partitions: 1, replicas: 1 }))
    if (s.cluster.stateOf(NAME)?.leader === nodeId) return
    await s.cluster.run(s.admin.deleteTopic(NAME))
  }
  throw new Error(`the topic is never placed on node ${nodeId}`)
}

it.each(Object.entries(LOOKUPS))('%s finds no record of the deleted topic', (_, lookUp) =>
  play({ config: { sessionTimeoutMs: 60_000 } }, async (s) => {
    const [stale, , controller] = s.nodesByController as [number, number, number]
    await createOn(s, stale)
    await s.cluster.run(s.cluster.openClient('writer').tm.producer().send(NAME, { value: 'old' }))
    const metadata = s.holdMetadata(stale)
    await s.cluster.run(s.admin.deleteTopic(NAME))
    await createOn(s, stale)
    const found = lookUp(s, s.node(controller).life?.inside?.broker() as Broker)
    await s.advance(100)
    metadata.release()
    expect(await s.cluster.run(found)).toBeUndefined()
  }),
)
