/**
 * Compares the queue throughput of tidemark and other servers in one run: jobs sent, delivered and acknowledged per second, with fsync.
 *
 *   node scripts/run.mjs scripts/bench/peers/queues.ts [--rounds 5] [--jobs 50000] [--only bullmq] [--results] [--json out.json] [--publish]
 *
 * With `--results`, every job also stores a result, which the submitter receives.
 *
 * README.md describes how to install the servers. Those that are not installed are reported and skipped.
 */
import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { countOf, flagsOf, refuse } from '../../flags.ts'
import { queueTable } from '../../performance-tables.ts'
import { buildPackage, inDirectory } from '../harness.ts'
import { beginReport, saveReport } from '../report.ts'
import { nats } from './nats.ts'
import type { Peer, ServerProcess } from './peer.ts'
import { type QueueClient, queueClient, type QueueLibrary } from './queue-client.ts'
import { rabbitmq } from './rabbitmq.ts'
import { redis } from './redis.ts'
import { tidemark } from './tidemark.ts'

interface Column {
  readonly name: string
  readonly peer: Peer
  readonly library: QueueLibrary
}

const COLUMNS: readonly Column[] = [
  { name: 'tidemark', peer: tidemark, library: 'tidemark' },
  { name: 'BullMQ on Redis', peer: redis, library: 'bullmq' },
  { name: 'NATS work queue', peer: nats, library: 'nats' },
  { name: 'RabbitMQ quorum queue', peer: rabbitmq, library: 'rabbitmq' },
]
const RESULT_COLUMNS: readonly Column[] = [
  { name: 'tidemark', peer: tidemark, library: 'tidemark-results' },
  { name: 'BullMQ on Redis', peer: redis, library: 'bullmq-results' },
]

const { values } = flagsOf({
  options: {
    rounds: { type: 'string', default: '5' },
    jobs: { type: 'string', default: '50000' },
    only: { type: 'string', default: '' },
    results: { type: 'boolean' },
    json: { type: 'string' },
    publish: { type: 'boolean' },
  },
})
const rounds = countOf('rounds', values.rounds, 1)
const jobs = countOf('jobs', values.jobs, 1)
if (values.publish === true && values.only !== '') refuse('--publish requires a run of all servers; remove --only')
buildPackage()

const report = beginReport()
console.log(report.heading)
const columns = (values.results === true ? RESULT_COLUMNS : COLUMNS).filter(({ name }) =>
  name.toLowerCase().includes(values.only.toLowerCase()),
)
for (const { name, peer } of columns) console.log(`${name}: ${peer.version() ?? 'not installed'}`)
const installed = columns.filter(({ peer }) => peer.version() !== undefined)
if (values.publish === true && installed.length < columns.length)
  refuse('--publish requires all servers; see scripts/bench/peers/README.md')

const figures = installed.map(({ name, peer }) => ({
  column: name,
  version: peer.version() ?? '',
  syncing: peer.syncing,
  jobsPerSecond: [] as number[],
  cpuMicros: [] as number[],
}))
await inDirectory(async (directory) => {
  const opened: { readonly server: ServerProcess; readonly client: QueueClient }[] = []
  for (const { name, peer, library } of installed) {
    const own = join(directory, library)
    mkdirSync(own)
    const launch = await peer.prepare(own, true)
    const server = launch.start()
    await server.untilListening(launch.port)
    opened.push({ server, client: await queueClient(library, launch.port) })
    process.stderr.write(`${name} is ready\n`)
  }
  // Round 0 is a warm-up. Each round starts with a different server, so that changes in machine load affect them equally.
  for (let round = 0; round <= rounds; round++)
    for (let turn = 0; turn < opened.length; turn++) {
      const at = (round + turn) % opened.length
      const [{ server, client }, figure] = [opened[at] as (typeof opened)[0], figures[at] as (typeof figures)[0]]
      const before = server.processorSeconds
      const rate = await client.run(`q${round}`, jobs)
      if (round === 0) continue
      figure.jobsPerSecond.push(rate)
      figure.cpuMicros.push(((server.processorSeconds - before) / jobs) * 1e6)
    }
  for (const { server, client } of opened) {
    client.close()
    await server.stop()
  }
})
const found = report.finish({ jobs, figures })
console.log(`\n${queueTable(found, 'with ranges')}`)
saveReport(values.results === true ? 'job-results' : 'queues', found, values)
process.exit()
