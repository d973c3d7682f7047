/** The parts that the commands which run many seeds have in common. */
import { spawn } from 'node:child_process'
import { registerHooks } from 'node:module'

export interface SeedRange {
  readonly first: number
  readonly count: number
  readonly jobCount: number
}

/** Divides the seeds among child processes that run `script` with `--json`, and returns the summary that each has printed. */
export function runInParallel<Summary>(
  script: string,
  { first, count, jobCount }: SeedRange,
  flags: readonly string[],
): Promise<Summary[]> {
  const startOf = (job: number): number => first + Math.ceil((job * count) / jobCount)
  return Promise.all(
    Array.from({ length: jobCount }, (_, job) => runInChild<Summary>(script, startOf(job), startOf(job + 1) - startOf(job), flags)),
  )
}

async function runInChild<Summary>(script: string, from: number, seeds: number, flags: readonly string[]): Promise<Summary> {
  const args = [script, '--json', '--from', String(from), '--seeds', String(seeds), ...flags]
  const child = spawn(process.execPath, args, { stdio: ['ignore', 'pipe', 'inherit'] })
  let output = ''
  child.stdout.on('data', (text: Buffer) => (output += String(text)))
  await new Promise((resolve) => child.on('close', resolve))
  const line = output.trim().split('\n').at(-1) ?? ''
  if (!line.startsWith('{')) throw new Error(`the process that ran seeds ${from} to ${from + seeds - 1} ended early`)
  return JSON.parse(line) as Summary
}

/**
 * Returns a function that reports the modules loaded since its last call, which `preloader` should have imported. Loading takes real time,
 * so a run that loads a module differs from its repetition.
 */
export function watchLateLoads(preloader: string): () => Error | undefined {
  const loaded: string[] = []
  registerHooks({
    load(url, context, nextLoad) {
      if (url.endsWith('.ts')) loaded.push(url)
      return nextLoad(url, context)
    },
  })
  return () => {
    if (loaded.length === 0) return undefined
    return new ReferenceError(`the run has loaded modules; preload them in ${preloader}: ${loaded.splice(0).join(', ')}`)
  }
}
