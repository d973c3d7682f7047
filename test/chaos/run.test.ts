/** The short chaos runs that CI performs. For longer runs, use `npm run chaos`. */
import { execFile } from 'node:child_process'
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { expect, it } from 'vitest'
import type { HttpCounts } from './check-http.ts'
import { NamespaceNetwork } from './namespaces.ts'
import { HTTP_PARTITIONS } from './topics.ts'
import { root } from '../../scripts/tools.ts'

/** The fault kinds of the short run. It excludes the faults that need root or an extra library, and the slowest ones. */
const KINDS = [
  'kill,kill-controller,kill-all,pause,pause-controller,stop,isolate,split,isolate-controller,one-way,not-transitive',
  'cut-clients,blips,slow-network,reset,half-open,cut-after-bytes,reassign,replace,damage,client-kill,client-pause',
].join()
const PACKET_KINDS = 'kill,isolate,split,one-way,not-transitive,blips,slow-network,reset,half-open,loss,duplicate,link-down'
const CROWD = ['--producers', '2', '--readers', '1', '--members', '2', '--workers', '2', '--http', '1', '--rate', '25']

interface Result {
  readonly faults: number
  readonly acknowledged: number
  readonly checked: number
  readonly http: HttpCounts
  readonly kinds: readonly { readonly kind: string; readonly faults: number }[]
}

/** Performs a chaos run and checks its result. Returns the kinds of faults that had an effect, which must be more than half of `kinds`. */
async function runChaos(faults: number, seed: number, kinds: string, ...more: readonly string[]): Promise<readonly string[]> {
  const directory = mkdtempSync(join(tmpdir(), 'tidemark-chaos-ci-'))
  const options = [
    'test/chaos/main.ts',
    '--faults',
    `${faults}`,
    '--seed',
    `${seed}`,
    '--kinds',
    kinds,
    ...CROWD,
    ...more,
    '--out',
    directory,
  ]
  const run = await promisify(execFile)(process.execPath, ['--disable-warning=ExperimentalWarning', ...options], { cwd: root }).catch(
    (failed: { readonly stdout: string; readonly stderr: string }) => failed,
  )
  const said = `${run.stdout}\n${run.stderr}`
  expect(said).toMatch(/^anomalies: 0$/m)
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

it('three nodes survive twenty faults without a client-visible anomaly (J06, J09, J19, J21)', async () => {
  const played = await runChaos(20, 134, KINDS, '--kafka', '1', '--libraries', 'kafkajs', '--auth')
  // The failure cases whose ids are in the test title are covered only if these faults were injected.
  expect(played).toEqual(expect.arrayContaining(['pause-controller', 'kill', 'replace', 'split', 'not-transitive']))
}, 600_000)

it('three nodes survive ten faults on a packet-level network', async (context) => {
  const probe = NamespaceNetwork.open()
  if (typeof probe === 'string') return context.skip(probe)
  await probe.close()
  await runChaos(10, 3, PACKET_KINDS, '--network', 'namespaces', '--kafka', '0')
}, 600_000)
