/** Lets the two processes of `against.ts` take turns, so that only one of them measures at a time. */
import { once } from 'node:events'

let isTakingTurns = false

export function beginTurns(): Promise<void> {
  isTakingTurns = true
  return awaitTurn()
}

/** Marks the start of a measurement in a benchmark. Does nothing before `beginTurns`. */
export async function nextTurn(): Promise<void> {
  if (isTakingTurns) await awaitTurn()
}

/** Waits while the other process runs one measurement. Calls must not overlap. */
export async function awaitTurn(): Promise<void> {
  process.send?.('ready')
  await once(process, 'message')
}
