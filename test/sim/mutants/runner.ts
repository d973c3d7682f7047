/**
 * Runs a mutant's tests, or the simulation, in a child process and classifies the output. Only a failed test or a violated invariant counts
 * as detection. A crash or a timeout does not.
 */
import { type ChildProcess, spawn } from 'node:child_process'
import { mkdtempDisposable, readFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'

export interface Outcome {
  readonly kind: 'passed' | 'failed' | 'timed out' | 'crashed'
  /** The test file or seed that failed. */
  readonly where: string
  /** The failed test or violated invariant. For a crash or timeout, the reason if known. */
  readonly what: string
}

export interface ProcessResult {
  /** Exit status, or undefined if the process timed out and was killed. */
  readonly code: number | undefined
  readonly stdout: string
  readonly stderr: string
}

const root = join(import.meta.dirname, '../../..')
const SIMULATION = join(import.meta.dirname, '../main.ts')
/** Timeout of a child process. It allows a busy machine to run all seeds, which is necessary when no seed detects the mutant. */
const TIMEOUT_MS = 20 * 60_000

const PASSED: Outcome = { kind: 'passed', where: '', what: '' }

/** Runs the tests with `mutant` injected, or on the unmodified code if it is undefined. */
export async function runTests(tests: readonly string[], mutant: string | undefined): Promise<Outcome> {
  const vitest = join(root, 'node_modules/vitest/vitest.mjs')
  const projects = ['*unit', 'searches', 'simulated', 'smoke', 'integration', 'extended'].map((name) => `--project=${name}`)
  await using directory = await mkdtempDisposable(join(tmpdir(), 'tidemark-mutant-'))
  const file = join(directory.path, 'report.json')
  const result = await run([vitest, 'run', ...projects, '--reporter=json', `--outputFile=${file}`, '--bail=1', ...tests], mutant)
  // A run that has crashed leaves no report.
  const report = await readFile(file, 'utf8').catch(() => '')
  return outcomeOfTests({ ...result, stdout: `${result.stdout}\n${report}` })
}

export async function runSeedsWithMutant(mutant: string, seeds: string): Promise<Outcome> {
  const preload = ['--import', join(import.meta.dirname, './inject.ts')]
  return outcomeOfSimulation(await run([...preload, SIMULATION, '--seeds', seeds, '--once', '--first-failure'], mutant))
}

/** Runs the simulation on the unmodified code. */
export async function runSeeds(seeds: string, jobs: string): Promise<Outcome> {
  return outcomeOfSimulation(await run([SIMULATION, '--seeds', seeds, '--once', '--jobs', jobs], undefined))
}

interface TestReport {
  readonly success: boolean
  readonly testResults: readonly {
    readonly name: string
    readonly assertionResults: readonly {
      readonly status: string
      readonly fullName: string
      readonly failureMessages: readonly string[]
    }[]
  }[]
}

export function outcomeOfTests(result: ProcessResult): Outcome {
  const text = /^\{.*"testResults".*\}$/m.exec(result.stdout)?.[0]
  if (result.code === undefined || text === undefined) return inconclusive(result)
  const report = JSON.parse(text) as TestReport
  const tests = report.testResults.flatMap(({ name, assertionResults }) => assertionResults.map((test) => ({ ...test, name })))
  if (result.code === 0 && report.success && tests.some(({ status }) => status === 'passed')) return PASSED
  const failed = tests.filter(({ status }) => status === 'failed')
  // A timeout does not count as detection.
  const [first] = failed.filter(({ failureMessages }) => !failureMessages.some((message) => /(Test|Hook) timed out in/.test(message)))
  if (first === undefined)
    return failed[0] === undefined ? inconclusive(result) : { kind: 'timed out', where: '', what: failed[0].fullName }
  const [message = ''] = first.failureMessages
  return isInvalidMutant(message)
    ? { kind: 'crashed', where: '', what: message }
    : { kind: 'failed', where: first.name.slice(root.length + 1), what: first.fullName }
}

export function outcomeOfSimulation(result: ProcessResult): Outcome {
  const hasEnded = /^simulation: \d+ seeds/m.test(result.stdout)
  if (result.code === 0 && hasEnded) return PASSED
  const [, seed, what = ''] = /^seed (\d+) failed: (.*)$/m.exec(result.stderr) ?? []
  return hasEnded && seed !== undefined && !isInvalidMutant(what) ? { kind: 'failed', where: `seed ${seed}`, what } : inconclusive(result)
}

/**
 * Whether a failure is a syntax or reference error. Such an error means that the mutant itself is invalid, so it does not count as
 * detection.
 */
function isInvalidMutant(failure: string): boolean {
  return /^(Syntax|Reference)Error\b/.test(failure)
}

function inconclusive({ code, stdout, stderr }: ProcessResult): Outcome {
  if (code === undefined) return { kind: 'timed out', where: '', what: `still running after ${TIMEOUT_MS / 60_000} minutes` }
  const lines = `${stdout}\n${stderr}`.split('\n').filter((line) => line.trim() !== '' && !line.startsWith('{'))
  return {
    kind: 'crashed',
    where: '',
    what: lines.find((line) => /Error\b/.test(line)) ?? lines.at(-1) ?? `exited with status ${code}`,
  }
}

const running = new Set<ChildProcess>()
for (const signal of ['SIGINT', 'SIGTERM'] as const)
  process.once(signal, () => {
    for (const child of running) stop(child)
    process.exit(1)
  })

/** Kills the whole process group, because a Vitest worker that a mutant sent into an infinite loop would outlive its parent. */
function stop(child: ChildProcess): void {
  if (child.pid !== undefined) process.kill(-child.pid, 'SIGKILL')
}

function run(args: readonly string[], mutant: string | undefined): Promise<ProcessResult> {
  const child = spawn(process.execPath, args, {
    cwd: root,
    // An empty TIDEMARK_FIGURES keeps runs with injected bugs out of the recorded test results.
    env: { ...process.env, TIDEMARK_MUTANT: mutant, TIDEMARK_FIGURES: '' },
    stdio: ['ignore', 'pipe', 'pipe'],
    // Starts a new process group, which `stop` kills.
    detached: true,
  })
  running.add(child)
  let stdout = ''
  let stderr = ''
  child.stdout.setEncoding('utf8').on('data', (text: string) => (stdout += text))
  child.stderr.setEncoding('utf8').on('data', (text: string) => (stderr += text))
  let isStopped = false
  const timer = setTimeout(() => {
    isStopped = true
    stop(child)
  }, TIMEOUT_MS)
  return new Promise((resolve) => {
    child.on('close', (code) => {
      clearTimeout(timer)
      running.delete(child)
      resolve({ code: isStopped ? undefined : (code ?? -1), stdout, stderr })
    })
  })
}
