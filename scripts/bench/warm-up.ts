/** Warms up a server until its performance levels off. A fixed duration does not work: a JVM on a busy machine improves for many minutes. */
import { median } from './harness.ts'

/** The number of rounds in each of the two windows that are compared. A JVM can stall for eight rounds and then improve again. */
const WINDOW_ROUNDS = 8
/** A smaller gain counts as noise. */
const IMPROVEMENT = 1.03

/** Whether no median of the last rounds improved on that of the rounds before them. Each round lists its scores, and higher is better. */
export function hasLevelledOff(rounds: readonly (readonly number[])[]): boolean {
  const [earlier, later] = [rounds.slice(-2 * WINDOW_ROUNDS, -WINDOW_ROUNDS), rounds.slice(-WINDOW_ROUNDS)]
  const medianOf = (window: typeof rounds, at: number): number => median(window.map((scores) => scores[at] ?? 0))
  return earlier.length === WINDOW_ROUNDS && (later[0] ?? []).every((_, at) => medianOf(later, at) <= IMPROVEMENT * medianOf(earlier, at))
}

/** Repeats `round` until its scores level off, and returns the number of rounds. Throws if they still improve after `maxRounds`. */
export async function warmUp(name: string, maxRounds: number, round: (index: number) => Promise<readonly number[]>): Promise<number> {
  const rounds: (readonly number[])[] = []
  while (!hasLevelledOff(rounds)) {
    if (rounds.length === maxRounds) throw new Error(`${name} is still improving after ${maxRounds} warm-up rounds`)
    rounds.push(await round(rounds.length))
  }
  return rounds.length
}
