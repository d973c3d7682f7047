/** A single node that loses power at each of its disk operations in turn. */
import { describe, expect, it } from 'vitest'
import { watchEnds } from '../workload.ts'
import { play, type Scenario, TOPIC } from './scenario.ts'

/** Enough topics to trigger a metadata snapshot. */
const TOPICS = Array.from({ length: 6 }, (_, at) => `topic-${at}`)

/**
 * Creates topics and sends records, and cuts the power during disk operation number `crashAt`, or right after it if `isBehind` is true.
 * Returns the number of disk operations.
 */
async function write(seed: number, crashAt: number, isBehind: boolean): Promise<number> {
  let steps = 0
  await play({ seed, nodeCount: 1, replicas: 1 }, async (s: Scenario) => {
    const node = s.node(1)
    const crash = (): void => {
      node.losePower()
      node.start()
    }
    const { onOperation } = node.disk
    node.disk.onOperation = (operation) => {
      onOperation(operation)
      if (steps++ !== crashAt) return
      if (isBehind) s.cluster.time.after(0, crash)
      else crash()
    }
    s.follow()
    watchEnds(s.cluster, [TOPIC], 20)
    for (const name of TOPICS) {
      await s.cluster.run(s.admin.createTopic(name, { partitions: 1, replicas: 1 }))
      await s.send(1)
    }
    node.disk.onOperation = onOperation
    await s.until('every topic is there', () => TOPICS.every((name) => s.cluster.image.topics.has(name)))
  })
  return steps
}

describe('a single node', () => {
  it('keeps acknowledged data and rewinds no reader after a power loss at any disk operation', async () => {
    const steps = await write(25, -1, false)
    expect(steps).toBeGreaterThan(30)
    for (let step = 0; step < steps; step++) for (const isBehind of [false, true]) await write(25, step, isBehind)
  })
})
