import { spawnSync } from 'node:child_process'
import { mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, expect, it, vi } from 'vitest'
import { root } from '../../scripts/tools.ts'
import { soak, type SoakOptions, type Suite } from '../soak/soak.ts'
import { SUITES } from '../soak/suites.ts'

/** Longer than the test timeout, so that only the limit under test can end a run. */
const HOUR_MS = 3_600_000
/** Its child process holds the output open, so the run ends only if the whole process group is stopped. */
const ENDLESS = 'sleep 3600 & wait'

let directory: string
let interrupt: AbortController

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'tidemark-soak-'))
  interrupt = new AbortController()
})

afterEach(() => {
  interrupt.abort()
  vi.unstubAllEnvs()
  rmSync(directory, { recursive: true, force: true })
})

function suiteOf(name: string, command: string, more: Partial<Suite> = {}): Suite {
  return { name, minSeconds: 0, command: (seed) => command.replaceAll('SEED', String(seed)), ...more }
}

/** Runs a soak test until `runCount` runs have ended. */
async function run(suites: readonly Suite[], runCount: number, options: Partial<SoakOptions> = {}) {
  const lines: string[] = []
  const print = (line: string): void => {
    lines.push(line)
    if (lines.filter((one) => /\] \S+ (passed|FAILED)/.test(one)).length >= runCount) interrupt.abort()
  }
  const { signal } = interrupt
  const hasPassed = await soak({ suites, durationMs: HOUR_MS, runTimeoutMs: HOUR_MS, jobs: 1, directory, signal, print, ...options })
  return { hasPassed, output: lines.join('\n') }
}

function logs(): string[] {
  return readdirSync(directory).map((name) => readFileSync(join(directory, name, 'output.log'), 'utf8'))
}

it('rotates through the suites with a new seed for each run, and reports a suite that does not fit', async () => {
  const { hasPassed, output } = await run(
    [suiteOf('a', 'echo SEED'), suiteOf('b', 'echo SEED'), suiteOf('c', 'true', { minSeconds: 4000 })],
    4,
  )
  expect(hasPassed).toBe(true)
  expect(output.match(/\w(?= started)/g)).toEqual(['a', 'b', 'a', 'b'])
  expect(new Set(output.match(/passed: \d+/g)).size).toBe(4)
  expect(output).toMatch(/^c +not run/m)
  expect(logs()).toEqual([])
})

it('gives each run its own directory for results', async () => {
  vi.stubEnv('TIDEMARK_FIGURES', '/results')
  const { output } = await run([suiteOf('a', 'echo $TIDEMARK_FIGURES')], 2)
  expect(new Set(output.match(/passed: \/results\/\d+/g)).size).toBe(2)
})

it('continues after a failure, keeps its output, and prints how to repeat it', async () => {
  const { hasPassed, output } = await run([suiteOf('a', 'echo lost SEED >&2; exit 1'), suiteOf('b', 'true')], 2)
  expect(hasPassed).toBe(false)
  expect(output).toContain(`repeat the whole run: echo ${logs()[0]?.trim()} >&2; exit 1`)
  expect(output).toContain('soak: 1 passed, 1 failed, 0 unfinished')
})

it('stops a run at the deadline, and does not count it as passed', async () => {
  const { hasPassed, output } = await run([suiteOf('a', ENDLESS)], 1, { durationMs: 1000 })
  expect(hasPassed).toBe(false)
  expect(output).toContain('soak: 0 passed, 0 failed, 1 unfinished')
})

it('reports a failed case of a run that was stopped', async () => {
  const running = run([suiteOf('a', `echo 'again: npm run sim -- --seed 7'; ${ENDLESS}`)], 1)
  await expect.poll(() => logs().join()).toContain('again')
  interrupt.abort()
  expect((await running).output).toContain('repeat the failed case: npm run sim -- --seed 7\n')
})

it('reports a hung run as a failure', async () => {
  const { output } = await run([suiteOf('a', ENDLESS)], 1, { runTimeoutMs: 100 })
  expect(output).toContain('a FAILED: still running after 0.1 s')
})

it('runs an exclusive suite alone, and the others concurrently', async () => {
  const { output } = await run([suiteOf('a', 'true'), suiteOf('a', 'true'), suiteOf('b', 'true', { isExclusive: true })], 3, { jobs: 3 })
  expect(output.match(/(?<=\] )\w \w+/g)).toEqual(['a started', 'a started', 'a passed', 'a passed', 'b started', 'b passed'])
})

it.each(SUITES)('the smallest run of $name passes its seed and a positive size to an npm script', (suite) => {
  const { scripts } = JSON.parse(readFileSync(join(root, 'package.json'), 'utf8')) as { scripts: Record<string, string> }
  const [, script] = /^npm run (\S+) -- --(?:seed|from) 77 --\w+ [1-9]\d*( |$)/.exec(suite.command(77, suite.minSeconds)) ?? []
  expect(Object.keys(scripts)).toContain(script)
})

it('rejects an unknown suite, and lists the known ones', () => {
  const { status, stderr } = spawnSync(process.execPath, [join(root, 'test/soak/main.ts'), '--suites', 'simulaton'], { encoding: 'utf8' })
  expect([status, stderr]).toEqual([2, expect.stringMatching(/no suite simulaton.*chaos-all-features/)])
})
