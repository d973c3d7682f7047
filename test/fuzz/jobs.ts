/** Distributes the targets of a run over several processes, each running one target at a time. */
import { spawn } from 'node:child_process'
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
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

/**
 * Runs each target in a child process, `jobs` at a time and longest first, and calls `ended` with each result. Returns false if a process
 * died without a result.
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
  const directory = mkdtempSync(join(tmpdir(), 'tidemark-fuzz-jobs-'))
  let isWhole = true
  const worker = async (): Promise<void> => {
    for (let share = left.shift(); share !== undefined; share = left.shift()) {
      const outcome = await runInChild(share, seed, join(directory, share.target.name))
      if (outcome === undefined) isWhole = false
      else ended(outcome)
    }
  }
  try {
    await Promise.all(Array.from({ length: jobs }, worker))
  } finally {
    rmSync(directory, { recursive: true })
  }
  return isWhole
}

/**
 * Fuzzes one target in a child process and returns its result. If the process dies without one, prints the reason and returns undefined.
 */
async function runInChild({ target, executions }: Share, seed: number, file: string): Promise<Outcome | undefined> {
  const main = join(import.meta.dirname, 'main.ts')
  const args = ['--target', target.name, '--each', String(executions), '--seed', String(seed), '--json', file, '--quiet']
  // Disable result recording in the child, because the parent process records the results of the whole run.
  const env = { ...process.env, TIDEMARK_FIGURES: '' }
  const child = spawn(process.execPath, [main, ...args], { stdio: ['ignore', 'inherit', 'inherit'], env })
  const [code, signal] = await new Promise<[number | null, NodeJS.Signals | null]>((resolve) => child.on('close', (...end) => resolve(end)))
  try {
    return (JSON.parse(readFileSync(file, 'utf8')) as Counters).targets[0]
  } catch {
    console.log(`${target.name}: its process ended with ${signal ?? code} and without a result`)
    return undefined
  }
}
