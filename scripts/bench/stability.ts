/**
 * Checks that saturating load does not disturb a healthy three-node cluster with default settings. Exits with status 1 after any demotion,
 * fencing, controller election, leader change or ISR change.
 *
 *   node scripts/run.mjs scripts/bench/stability.ts --minutes 30 [--latency 30ms] [--checkout ../before]
 *
 * `--latency` delays the traffic between the nodes in each direction, with jitter. Clients connect directly. `--checkout` runs the nodes
 * from the sources of another checkout, with the client of this one.
 */
import { existsSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { ClusterClient } from '../../client/cluster-client.ts'
import { connect } from '../../client/index.ts'
import { metadataRequest } from '../../client/topic-metadata.ts'
import { createGrpcTransport } from '../../client/transport/grpc-transport.ts'
import type { PartitionDescription } from '../../protocol/gen/tidemark/v1/cluster.ts'
import { nodeClock, nodeRuntime } from '../../runtime/node.ts'
import { ClusterProcess } from '../../test/support/cluster-process.ts'
import { programOf } from '../../test/support/program.ts'
import { flagsOf, refuse } from '../flags.ts'
import { root } from '../tools.ts'
import { inDirectory } from './harness.ts'
import { JITTER, startRelay } from './relay.ts'
import { beginReport, markdown, show } from './report.ts'
import { RECORD_BYTES, StabilityLoad } from './stability-load.ts'

const POLL_MS = 1000
const PROGRESS_MS = 60_000

const counts = { demotions: 0, fencings: 0, 'controller elections': 0, 'leader changes': 0, 'ISR changes': 0, 'node exits': 0 }
type Disturbance = keyof typeof counts

const DISTURBANCE_BY_EVENT: Readonly<Record<string, Disturbance>> = {
  'node.degraded': 'demotions',
  'nodes.fenced': 'fencings',
  'controller.activated': 'controller elections',
}

const { values } = flagsOf({
  options: { minutes: { type: 'string' }, latency: { type: 'string', default: '0ms' }, checkout: { type: 'string', default: root } },
})
const minutes = Number(values.minutes)
if (!(minutes > 0 && Number.isFinite(minutes))) refuse('--minutes must be a positive number, such as 30')
const latencyMs = Number(/^(\d+)ms$/.exec(values.latency)?.[1] ?? refuse(`--latency is ${values.latency}, expected a value such as 30ms`))
if (!existsSync(programOf(values.checkout))) refuse(`${values.checkout} is not a checkout of tidemark`)

const interrupted = new AbortController()
for (const signal of ['SIGINT', 'SIGTERM'] as const) process.once(signal, () => interrupted.abort())
console.log(`${beginReport().heading}\nnodes of ${values.checkout}, with ${latencyMs} ± ${latencyMs * JITTER} ms of latency between them`)
await inDirectory(async (directory) => {
  const cluster = await ClusterProcess.prepare(directory, ['127.0.0.1', '127.0.0.1', '127.0.0.1'], {})
  for (const node of cluster.nodes) node.sources = values.checkout
  try {
    if (latencyMs > 0) await addRelays(cluster)
    await Promise.all(cluster.nodes.map((node) => node.start()))
    await measure(cluster)
  } finally {
    await cluster.stop('SIGKILL')
  }
})
process.exit(Object.values(counts).some((count) => count > 0) ? 1 : interrupted.signal.aborted ? 130 : 0)

/** Other nodes connect to a node's first advertised address, which is its relay. Clients use the second. */
async function addRelays({ nodes }: ClusterProcess): Promise<void> {
  const relayed = await Promise.all(nodes.map(async ({ port }) => `127.0.0.1:${(await startRelay(port, latencyMs)).port}`))
  const voters = relayed.map((address, at) => `${at + 1}@${address}`).join(',')
  for (const [at, node] of nodes.entries())
    node.environment = { ...node.environment, TIDEMARK_VOTERS: voters, TIDEMARK_ADVERTISE: `${relayed[at]},${node.address}` }
}

async function measure(cluster: ClusterProcess): Promise<void> {
  const load = new StabilityLoad(await connect(cluster.addresses))
  await load.createTopics()
  const checkLogs = watchLogs(cluster)
  const checkPartitions = watchPartitions(cluster)
  await checkPartitions()
  const startMs = performance.now()
  const seconds = (): number => (performance.now() - startMs) / 1000
  const throughput = (): string =>
    `${show((load.records.processed * RECORD_BYTES) / 1e6 / seconds())} MB/s produced and consumed, ${show(load.jobs.processed / seconds())} jobs/s`
  const progress = setInterval(() => console.log(`after ${Math.round(seconds() / 60)} min: ${throughput()}`), PROGRESS_MS)
  const watch = async (): Promise<void> => {
    while (seconds() < minutes * 60 && !interrupted.signal.aborted && counts['node exits'] === 0) {
      await sleep(POLL_MS)
      await checkPartitions()
      checkLogs()
    }
  }
  try {
    await Promise.race([watch(), load.run(interrupted.signal)])
  } finally {
    clearInterval(progress)
    checkLogs()
    const rows = Object.entries(counts).map(([name, count]) => [name, String(count)])
    console.log(`\n${show(seconds() / 60)} min: ${throughput()}\n\n${markdown(['event', 'count'], rows)}`)
  }
}

function record(disturbance: Disturbance, count: number, details: string): void {
  counts[disturbance] += count
  console.log(`${new Date().toISOString()} ${disturbance} +${count}: ${details}`)
}

/** Returns a function that counts the disturbances in new log lines. It also prints readmissions, warnings and errors, for context. */
function watchLogs({ nodes }: ClusterProcess): () => void {
  const cursors = nodes.map((node, at) => ({ node, name: `node ${at + 1}`, offset: node.stderr.lastIndexOf('\n') + 1 }))
  return () => {
    for (const cursor of cursors) {
      const { node, name, offset } = cursor
      cursor.offset = node.stderr.lastIndexOf('\n') + 1
      for (const line of node.stderr.slice(offset, cursor.offset).split('\n').slice(0, -1)) {
        const event = /"msg":"([^"]+)"/.exec(line)?.[1] ?? ''
        const disturbance = DISTURBANCE_BY_EVENT[event]
        if (disturbance !== undefined) record(disturbance, 1, `${name}: ${line}`)
        else if (event === 'node.readmitted' || !line.includes('"level":"info"')) console.log(`${name}: ${line}`)
      }
    }
    if (counts['node exits'] === 0) for (const { node, name } of cursors) if (!node.isRunning) record('node exits', 1, name)
  }
}

/**
 * Returns a function that counts the changes to all partitions since its last call. It compares epochs, so it also counts a change that was
 * reverted between two calls. The admin API does not return the partition epoch.
 */
function watchPartitions({ addresses }: ClusterProcess): () => Promise<void> {
  const transport = createGrpcTransport(nodeClock)
  const client = new ClusterClient({ runtime: nodeRuntime(), transport, bootstrap: addresses, requestTimeoutMs: 60_000 })
  const known = new Map<string, PartitionDescription>()
  return async () => {
    const { topics } = await client.call('describeTopics', { ...metadataRequest(), current: true }, {})
    for (const topic of topics)
      for (const after of topic.partitions) {
        const name = `${topic.name}/${after.partition}`
        const before = known.get(name) ?? after
        known.set(name, after)
        const leaderChanges = after.leaderEpoch - before.leaderEpoch
        const isrs = `[${before.isr.join()}] to [${after.isr.join()}]`
        // A single metadata record can change both the leader and the ISR.
        const isrChanges = Math.max(
          after.partitionEpoch - before.partitionEpoch - leaderChanges,
          Number(before.isr.length !== after.isr.length),
        )
        if (leaderChanges > 0) record('leader changes', leaderChanges, `${name}, from node ${before.leader} to node ${after.leader}`)
        if (isrChanges > 0) record('ISR changes', isrChanges, `${name}, from ${isrs}`)
      }
  }
}
