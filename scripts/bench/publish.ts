/**
 * Measures everything in docs/reference/performance.md at the current commit, and regenerates the page's tables and charts.
 *
 *   npm run bench:publish -- [--resume]
 *
 * `--resume` keeps the results that an interrupted run has published for this commit. peers/README.md describes how to install the servers.
 */
import { availableParallelism, loadavg } from 'node:os'
import { setTimeout as sleep } from 'node:timers/promises'
import { findWeed, S3_SERVER_MISSING } from '../../test/support/s3-server.ts'
import { codeThatRuns } from '../../test/support/figures.ts'
import { flagsOf, refuse } from '../flags.ts'
import { runTool } from '../tools.ts'
import { isPublished, PAGE_REPORTS, type PageReport, readPublished } from './report.ts'

const COMMANDS: Readonly<Record<PageReport, readonly [script: string, ...flags: string[]]>> = {
  queues: ['peers/queues.ts', '--jobs', '20000'],
  'job-results': ['peers/queues.ts', '--jobs', '20000', '--results'],
  'single-jobs': ['peers/single-jobs.ts'],
  sqs: ['peers/sqs.ts', '--warm-rounds-max', '200'],
  celery: ['peers/celery.ts'],
  amqp: ['peers/amqp.ts', '--warm-up', '6', '--rounds', '9', '--seconds', '3'],
  'amqp-cluster': [
    'peers/amqp.ts',
    'workers',
    'perf-test',
    'temporary',
    '--nodes',
    '3',
    '--warm-up',
    '9',
    '--rounds',
    '6',
    '--seconds',
    '3',
  ],
  broadcast: ['peers/broadcast.ts', '--rounds', '10'],
  peers: ['peers/main.ts', '--seconds', '1'],
  nodes: ['main.ts'],
  cluster: ['peers/cluster.ts'],
}

const SETTLE_SECONDS_MAX = 120

const { values } = flagsOf({ options: { resume: { type: 'boolean' } } })
const code = codeThatRuns()
if (!/^[\da-f]+$/.test(code)) refuse(`the results must name a commit, but the checkout is "${code}"; commit your changes first`)
if (findWeed() === undefined) refuse(S3_SERVER_MISSING)
for (const name of PAGE_REPORTS) {
  if (values.resume === true && isPublished(name) && readPublished(name).code === code) continue
  const [script, ...flags] = COMMANDS[name]
  // A report would take the previous benchmark's load average for other load on the machine.
  for (let left = SETTLE_SECONDS_MAX; left > 0 && (loadavg()[0] ?? 0) > 0.9 * availableParallelism(); left--) await sleep(1000)
  console.log(`\n== ${name}, after ${Math.round(performance.now() / 60_000)} min`)
  if (!runTool(`scripts/bench/${script}`, ...flags, '--publish')) refuse(`${script} failed; fix the cause, and continue with --resume`)
}
if (!runTool('scripts/gen-docs.ts')) process.exitCode = 1
