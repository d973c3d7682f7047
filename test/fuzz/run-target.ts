/** Runs one fuzz target in the current process. */
import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import v8 from 'node:v8'
import { fuzz, replay } from './engine.ts'
import type { Outcome, Share } from './jobs.ts'
import { tell } from './report.ts'
import { Watchdog } from './watchdog.ts'

/**
 * Time after which the watchdog treats an execution as hung and kills the process. It is longer than any valid execution, even one that
 * waits for a deadline.
 */
const PATIENCE_MS = 60_000

/** Selects a single execution, to reproduce a finding. */
export interface Reproduction {
  /** The number of the execution. */
  readonly at?: number | undefined
  /** A file that contains the input. */
  readonly input?: string | undefined
}

/** Fuzzes the target and prints its findings. */
export async function runTarget({ target, executions }: Share, seed: number, { at, input }: Reproduction = {}): Promise<Outcome> {
  // Enlarge V8's young generation, because a garbage collection during an execution hides the memory that it allocated.
  v8.setFlagsFromString('--min-semi-space-size=64')
  v8.setFlagsFromString('--max-semi-space-size=128')
  // Capture stack traces only when reproducing a finding. Most executions throw, and a stack trace often costs more than the decoding.
  Error.stackTraceLimit = at === undefined && input === undefined ? 0 : 50
  const watchdog = await Watchdog.open(`npm run fuzz -- --target ${target.name} --seed ${seed} --at {at}`, PATIENCE_MS)
  const begins = (number: number): void => watchdog.begins(number)
  const result =
    input === undefined
      ? await fuzz(target, { executions, seed, at, corpus: corpusOf(target.name), begins })
      : await replay(target, [readFileSync(input)])
  await watchdog.close()
  for (const failure of result.failures) tell(failure, seed)
  return { ...result, failures: result.failures.map(({ target, at, problem }) => ({ target, at, problem })) }
}

function corpusOf(name: string): Buffer[] {
  const directory = join(import.meta.dirname, 'corpus', name)
  try {
    return readdirSync(directory)
      .sort()
      .map((file) => readFileSync(join(directory, file)))
  } catch {
    return []
  }
}
