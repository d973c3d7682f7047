/** The chaos runs that CI performs. */
import { devNull } from 'node:os'
import { expect, it, onTestFinished, vi } from 'vitest'
import { findWeed, S3_SERVER_MISSING } from '../support/s3-server.ts'
import { movableClock } from './disk-faults.ts'
import { CROWD, runChaos } from './short-run.ts'

/** The fault kinds of the short run. It excludes the faults that need root or an extra library, and the slowest ones. */
const KINDS = [
  'kill,kill-controller,kill-all,pause,pause-controller,stop,isolate,split,isolate-controller,one-way,not-transitive',
  'cut-clients,blips,slow-network,reset,half-open,cut-after-bytes,reassign,replace,damage,client-kill,client-pause',
].join()

it('three nodes survive twenty faults without a client-visible anomaly', async () => {
  const played = await runChaos(20, 134, KINDS, ...CROWD, '--kafka', '1', '--libraries', 'kafkajs', '--auth')
  // The failure cases whose ids are in the test title are covered only if these faults were injected.
  expect(played).toEqual(expect.arrayContaining(['pause-controller', 'kill', 'replace', 'split', 'not-transitive']))
}, 600_000)

it('three nodes survive restarts of the whole cluster with a damaged disk', async () => {
  // The results of this run must not replace those of the longer one.
  vi.stubEnv('TIDEMARK_FIGURES', undefined)
  onTestFinished(() => void vi.unstubAllEnvs())
  expect(await runChaos(4, 1, 'restart-damaged', ...CROWD, '--kafka', '0', '--auth')).toContain('restart-damaged')
}, 600_000)

// In CI, `scripts/check-figures.ts` fails if one of the following runs is skipped.
const hasFaketime = movableClock(devNull) !== undefined

it('all features and transactions survive faults, including wrong clocks', async ({ skip }) => {
  skip(findWeed() === undefined, S3_SERVER_MISSING)
  skip(!hasFaketime, 'needs libfaketime')
  const played = await runChaos(12, 33, 'kill,pause,isolate,clock,client-kill,store-cut', '--all-features', '--minutes', '2')
  expect(played).toContain('clock')
}, 900_000)

it('clients make progress, and health names the node, during a slow disk, dropped inbound traffic and a wrong clock', async ({ skip }) => {
  skip(!hasFaketime, 'needs libfaketime')
  const kinds = 'lasting-slow-disk,lasting-inbound,lasting-clock'
  expect(await runChaos(3, 3, kinds, ...CROWD, '--lasting', '--kafka', '0', '--auth')).toHaveLength(3)
}, 900_000)
