/** Operator actions that change the cluster membership. */
import { expect } from 'vitest'
import { TidemarkError } from '../../../protocol/errors.ts'
import type { Scenario } from './scenario.ts'

/** Removes a node from the quorum, drains it and unregisters it, retrying until it is gone. `beforeEach` runs before each attempt. */
export async function takeOut(s: Scenario, nodeId: number, beforeEach: () => void = () => {}): Promise<void> {
  const attempt = async <T>(work: Promise<T>): Promise<T | undefined> => {
    try {
      return await s.cluster.run(work)
    } catch (error) {
      if (!TidemarkError.is(error)) throw error
      return undefined
    }
  }
  const isIn = async (): Promise<boolean> => {
    const quorum = await attempt(s.admin.cluster.describeQuorum())
    return quorum === undefined || quorum.members.some((member) => member.nodeId === nodeId) || s.cluster.image.nodes.has(nodeId)
  }
  for (let round = 0; round < 100 && (await isIn()); round++) {
    beforeEach()
    await attempt(s.admin.cluster.removeController(nodeId))
    await attempt(s.admin.cluster.drainNode(nodeId))
    await attempt(s.admin.cluster.removeNode(nodeId))
    await s.advance(200)
  }
  expect(await isIn()).toBe(false)
}
