/** A short chaos run inside a test. For longer runs, use `npm run chaos`. */
import { execFile } from 'node:child_process'
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { expect } from 'vitest'
import type { HttpCounts } from './check-http.ts'
import { HTTP_PARTITIONS } from './topics.ts'
import { root } from '../../scripts/tools.ts'

export const CROWD = ['--producers', '2', '--readers', '1', '--members', '2', '--workers', '2', '--http', '1', '--rate', '25']

interface Result {
  readonly faults: number
  readonly acknowledged: number
  readonly checked: number
  readonly http: HttpCounts
  readonly kinds: readonly { readonly kind: string; readonly faults: number }[]
}

/** Performs a chaos run and checks its result. Returns the kinds of faults that had an effect, which must be more than half of `kinds`. */
export async function runChaos(faults: number, seed: number, kinds: string, ...more: readonly string[]): Promise<readonly string[]> {
  const directory = mkdtempSync(join(tmpdir(), 'tidemark-chaos-ci-'))
  const options = ['test/chaos/main.ts', '--faults', `${faults}`, '--seed', `${seed}`, '--kinds', kinds, ...more, '--out', directory]
  const run = await promisify(execFile)(process.execPath, ['--disable-warning=ExperimentalWarning', ...options], { cwd: root }).catch(
    (failed: { readonly stdout: string; readonly stderr: string }) => failed,
  )
  const said = `${run.stdout}\n${run.stderr}`
  // The anomalies are at the end of a long output, which a viewer of the log may cut off.
  expect(said, said.match(/^ANOMALY .*/gm)?.join('\n')).toMatch(/^anomalies: 0$/m)
  const result = JSON.parse(readFileSync(join(directory, 'result.json'), 'utf8')) as Result
  expect(result.faults).toBeGreaterThanOrEqual(faults)
  expect(result.checked).toBeGreaterThanOrEqual(result.acknowledged)
  for (const count of ['acknowledged', 'conditional', 'delivered', 'jobs', 'webhooks'] as const)
    expect(result.http[count], count).toBeGreaterThan(0)
  expect(result.http.partitions).toBeGreaterThan(HTTP_PARTITIONS)
  const played = result.kinds.filter((one) => one.faults > 0).map(({ kind }) => kind)
  expect(played.length, played.join()).toBeGreaterThan(kinds.split(',').length / 2)
  rmSync(directory, { recursive: true, force: true })
  return played
}
