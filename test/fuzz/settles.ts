/** Waits for an operation by advancing the virtual clock of a fuzz target. */
import type { TestWorld } from '../log/support.ts'

/**
 * Clock steps that add up to more than any timeout or backoff of a node or client. They start small, because most operations finish early.
 */
const STEPS_MS = [
  ...Array.from({ length: 30 }, () => 20),
  ...Array.from({ length: 30 }, () => 250),
  ...Array.from({ length: 60 }, () => 1000),
]

/** Advances virtual time until `work` settles. Returns false if it is still pending after the last step. */
export async function settles(world: TestWorld, work: Promise<unknown>): Promise<boolean> {
  let isOver = false
  const over = (): void => void (isOver = true)
  void work.then(over, over)
  for (const stepMs of STEPS_MS) {
    for (let turn = 0; turn < 3; turn++) await new Promise(setImmediate)
    if (isOver) return true
    world.time.advance(stepMs)
  }
  return false
}
