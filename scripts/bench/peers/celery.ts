/**
 * Compares Celery's task rates on tidemark, through the SQS API, and on RabbitMQ.
 *
 *   node scripts/run.mjs scripts/bench/peers/celery.ts [--rounds 3] [--tasks 2000] [--json out.json] [--publish]
 *
 * README.md describes how to install Celery and RabbitMQ, and the method.
 */
import { execFile } from 'node:child_process'
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { awsEnvironment } from '../../../test/support/aws-environment.ts'
import { countOf, flagsOf, refuse } from '../../flags.ts'
import { buildPackage, inDirectory, median, ratioResult } from '../harness.ts'
import { beginReport, saveReport, table } from '../report.ts'
import { startPeer, turns } from './peer.ts'
import { rabbitmq } from './rabbitmq.ts'
import { tidemark, untilReady } from './tidemark.ts'

const PYTHON = join(import.meta.dirname, 'node_modules/.celery/bin/python')
const PHASES = [
  ['send', 'Celery, send one task at a time'],
  ['run', 'Celery, run tasks on one worker with two processes'],
] as const
type Rates = Record<(typeof PHASES)[number][0], number>
const ROUND_TIMEOUT_MS = 300_000

const { values } = flagsOf({
  options: {
    rounds: { type: 'string', default: '3' },
    tasks: { type: 'string', default: '2000' },
    json: { type: 'string' },
    publish: { type: 'boolean' },
  },
})
const [rounds, tasks] = [countOf('rounds', values.rounds, 1), countOf('tasks', values.tasks, 1)]
if (!existsSync(PYTHON)) refuse('Celery is not installed; see scripts/bench/peers/README.md')
if (rabbitmq.version() === undefined) refuse('RabbitMQ is not installed; see scripts/bench/peers/README.md')
buildPackage()

const report = beginReport()
console.log(report.heading)
const [ourRates, theirRates]: [Rates[], Rates[]] = [[], []]
await inDirectory(async (directory) => {
  const [ours, theirs] = await Promise.all([startPeer(tidemark, directory, true), startPeer(rabbitmq, directory, true)])
  const brokers = [
    { url: `sqs://127.0.0.1:${ours.port}`, rates: ourRates },
    { url: `amqp://127.0.0.1:${theirs.port}`, rates: theirRates },
  ]
  const env = awsEnvironment('http', ours.port, { accessKeyId: 'unused', secretAccessKey: 'unused' })
  try {
    await untilReady(ours.port)
    // Round 0 is a warm-up.
    for (let round = 0; round <= rounds; round++)
      for (const { url, rates } of turns(brokers, round)) {
        const args = [join(import.meta.dirname, 'celery_load.py'), url, `tasks-${round}`, String(tasks)]
        // On SIGINT, the program stops its worker.
        const { stdout } = await promisify(execFile)(PYTHON, args, { env, timeout: ROUND_TIMEOUT_MS, killSignal: 'SIGINT' })
        if (round > 0) rates.push(JSON.parse(stdout) as Rates)
      }
  } finally {
    await Promise.all([ours.stop(), theirs.stop()])
  }
})
const results = PHASES.map(([phase, name]) => {
  const ours = ourRates.map((rates) => rates[phase])
  return ratioResult({
    name,
    ours: median(ours),
    range: [Math.min(...ours), Math.max(...ours)],
    baseline: median(theirRates.map((rates) => rates[phase])),
    unit: 'tasks/s',
    against: `RabbitMQ ${rabbitmq.version()} with publisher confirms`,
  })
})
const found = report.finish({ results })
console.log(`\n${table(results)}`)
saveReport('celery', found, values)
process.exit()
