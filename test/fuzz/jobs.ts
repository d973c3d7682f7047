/** Distributes the targets of a run over several processes, each running one target at a time. */
import { fork } from 'node:child_process'
import { join } from 'node:path'
import type { Failure, TargetResult } from './engine.ts'
import type { Target } from './target.ts'

export interface Share {
  readonly target: Target
  readonly executions: number
}

/** The result of fuzzing one target, without the failing inputs, so that it can be serialized as JSON. */
export type Outcome = Omit<TargetResult, 'failures'> & { readonly failures: readonly Omit<Failure, 'input'>[] }

/** The output of `--json`. */
export interface Counters {
  readonly seed: number
  readonly executions: number
  readonly found: number
  readonly targets: readonly Outcome[]
}

/** The message that makes a child process run a target. */
export interface JobRequest {
  readonly name: string
  readonly executions: number
  readonly seed: number
}

/**
 * Runs the targets in child processes, `jobs` at a time and longest first, and calls `ended` with each result. Returns false if a process
 * died without a result.
 *
 * Decoders share processes, because starting one takes longer than a short run of most decoders. A target that runs a whole node, client or
 * partition may leave operations pending, so its process is not reused.
 */
export async function playInProcesses(
  shares: readonly Share[],
  jobs: number,
  seed: number,
  ended: (outcome: Outcome) => void,
): Promise<boolean> {
  // Estimate the run time from the weight, which is lower for slower targets.
  const cost = ({ target, executions }: Share): number => executions / (target.weight ?? 1)
  const left = [...shares].sort((a, b) => cost(b) - cost(a))
  let isWhole = true
  const worker = async (): Promise<void> => {
    let child: JobProcess | undefined
    for (let share = left.shift(); share !== undefined; share = left.shift()) {
      child ??= new JobProcess()
      const outcome = await child.run(share, seed)
      if (outcome === undefined) isWhole = false
      else ended(outcome)
      if (outcome?.failures.length === 0 && share.target.isWhole !== true) continue
      await child.close()
      child = undefined
    }
    await child?.close()
  }
  await Promise.all(Array.from({ length: jobs }, worker))
  return isWhole
}

class JobProcess {
  readonly #child = fork(join(import.meta.dirname, 'job-process.ts'), { stdio: ['ignore', 'inherit', 'inherit', 'ipc'] })
  /** Resolves with the signal or the exit status. */
  readonly #exited = new Promise<string>((resolve) => this.#child.once('exit', (code, signal) => resolve(signal ?? String(code))))

  /** Fuzzes one target and returns its result. If the process dies without one, prints the reason and returns undefined. */
  async run({ target: { name }, executions }: Share, seed: number): Promise<Outcome | undefined> {
    const response = new Promise<Outcome>((resolve) => this.#child.once('message', resolve))
    // Sending fails only if the process has died, which is reported below.
    this.#child.send({ name, executions, seed } satisfies JobRequest, () => {})
    const result = await Promise.race([response, this.#exited])
    if (typeof result !== 'string') return result
    console.log(`${name}: its process ended with ${result} and without a result`)
    return undefined
  }

  async close(): Promise<void> {
    if (this.#child.connected) this.#child.disconnect()
    await this.#exited
  }
}
