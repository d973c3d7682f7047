/**
 * What is to notice a planted mistake, the tests that are named for it or the simulation, each as a process of its own, and what its output
 * says. Only a test that failed or an invariant that was broken has noticed anything: a process that broke down or did not end has not.
 */
import { type ChildProcess, spawn } from 'node:child_process'
import { join } from 'node:path'

export interface Outcome {
  readonly kind: 'passed' | 'failed' | 'timed out' | 'broken down'
  /** Of a failure: the test file, or the seed. */
  readonly where: string
  /** Of a failure: the test, or what was broken. Else what is known of the reason. */
  readonly what: string
}

export interface Ended {
  /** Undefined: it was stopped, because it took too long. */
  readonly code: number | undefined
  readonly stdout: string
  readonly stderr: string
}

const root = join(import.meta.dirname, '../../..')
const SIMULATION = join(import.meta.dirname, '../main.ts')
/** All seeds of a mistake that nothing notices, on a machine that does much else. */
const PATIENCE_MS = 20 * 60_000

const PASSED: Outcome = { kind: 'passed', where: '', what: '' }

/** `mutant`: the mistake to plant; undefined: the code as it is. */
export async function runTests(tests: readonly string[], mutant: string | undefined): Promise<Outcome> {
  const vitest = join(root, 'node_modules/vitest/vitest.mjs')
  return outcomeOfTests(
    await run([vitest, 'run', '--project=*unit', '--project=searches', '--reporter=json', '--bail=1', ...tests], mutant),
  )
}

export async function playSeedsWith(mutant: string, seeds: string): Promise<Outcome> {
  const plant = ['--import', join(import.meta.dirname, 'plant.ts')]
  return outcomeOfSimulation(await run([...plant, SIMULATION, '--seeds', seeds, '--once', '--first-failure'], mutant))
}

/** Without any mistake. */
export async function playSeeds(seeds: string, jobs: string): Promise<Outcome> {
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

export function outcomeOfTests(ended: Ended): Outcome {
  const text = /^\{.*"testResults".*\}$/m.exec(ended.stdout)?.[0]
  if (ended.code === undefined || text === undefined) return withoutVerdict(ended)
  const report = JSON.parse(text) as TestReport
  const tests = report.testResults.flatMap(({ name, assertionResults }) => assertionResults.map((test) => ({ ...test, name })))
  if (ended.code === 0 && report.success && tests.some(({ status }) => status === 'passed')) return PASSED
  const failed = tests.filter(({ status }) => status === 'failed')
  // Too slow is not wrong.
  const [first] = failed.filter(({ failureMessages }) => !failureMessages.some((message) => /(Test|Hook) timed out in/.test(message)))
  if (first === undefined)
    return failed[0] === undefined ? withoutVerdict(ended) : { kind: 'timed out', where: '', what: failed[0].fullName }
  const [message = ''] = first.failureMessages
  return isNoProgram(message)
    ? { kind: 'broken down', where: '', what: message }
    : { kind: 'failed', where: first.name.slice(root.length + 1), what: first.fullName }
}

export function outcomeOfSimulation(ended: Ended): Outcome {
  const hasEnded = /^simulation: \d+ seeds/m.test(ended.stdout)
  if (ended.code === 0 && hasEnded) return PASSED
  const [, seed, what = ''] = /^seed (\d+) failed: (.*)$/m.exec(ended.stderr) ?? []
  return hasEnded && seed !== undefined && !isNoProgram(what) ? { kind: 'failed', where: `seed ${seed}`, what } : withoutVerdict(ended)
}

/** A mistake that no compiler would let pass is not one that a test has to find. */
function isNoProgram(failure: string): boolean {
  return /^(Syntax|Reference)Error\b/.test(failure)
}

function withoutVerdict({ code, stdout, stderr }: Ended): Outcome {
  if (code === undefined) return { kind: 'timed out', where: '', what: `no end after ${PATIENCE_MS / 60_000} minutes` }
  const said = `${stdout}\n${stderr}`.split('\n').filter((line) => line.trim() !== '' && !line.startsWith('{'))
  return { kind: 'broken down', where: '', what: said.find((line) => /Error\b/.test(line)) ?? said.at(-1) ?? `ended with ${code}` }
}

const running = new Set<ChildProcess>()
for (const signal of ['SIGINT', 'SIGTERM'] as const)
  process.once(signal, () => {
    for (const child of running) stop(child)
    process.exit(1)
  })

/** With the workers of vitest: one that a mistake sends round in circles does not notice that its parent is gone. */
function stop(child: ChildProcess): void {
  if (child.pid !== undefined) process.kill(-child.pid, 'SIGKILL')
}

function run(args: readonly string[], mutant: string | undefined): Promise<Ended> {
  const child = spawn(process.execPath, args, {
    cwd: root,
    // What mistakes bring about is no figure of a suite.
    env: { ...process.env, TIDEMARK_MUTANT: mutant, TIDEMARK_FIGURES: '' },
    stdio: ['ignore', 'pipe', 'pipe'],
    // A group of processes of its own.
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
  }, PATIENCE_MS)
  return new Promise((resolve) => {
    child.on('close', (code) => {
      clearTimeout(timer)
      running.delete(child)
      resolve({ code: isStopped ? undefined : (code ?? -1), stdout, stderr })
    })
  })
}
