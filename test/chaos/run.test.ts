/** The slice of chaos that every change goes through. Longer runs: `npm run chaos`. */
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

/** Without what needs to be root, or a library; and without what takes three nodes longest. */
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

/** Plays a run, and looks at what it came to. Resolves with the kinds of faults that hit somebody: most of those there are. */
async function play(faults: number, seed: number, kinds: string, ...more: readonly string[]): Promise<readonly string[]> {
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

it('three nodes go through twenty faults without an anomaly in what clients saw (J06, J09, J19, J21)', async () => {
  const played = await play(20, 134, KINDS, '--kafka', '1', '--libraries', 'kafkajs', '--auth')
  // What the ids in the title are about.
  expect(played).toEqual(expect.arrayContaining(['pause-controller', 'kill', 'replace', 'split', 'not-transitive']))
}, 600_000)

it('three nodes go through ten faults of a network of real packets', async (context) => {
  const probe = NamespaceNetwork.open()
  if (typeof probe === 'string') return context.skip(probe)
  await probe.close()
  await play(10, 3, PACKET_KINDS, '--network', 'namespaces', '--kafka', '0')
}, 600_000)
