/** Runs one seed of the AMQP workload on three simulated nodes. */
import { queueNameOf } from '../../../../broker/exchanges/names.ts'
import { countJobs } from '../../../../broker/queues/operations/managed-queues.ts'
import { between, streamOf } from '../../../support/random.ts'
import { SimCluster } from '../../cluster.ts'
import { DAMAGE_CONFIG, dataFaultOf, FAULT_NAMES, Faults } from '../../faults.ts'
import { must } from '../../oracles.ts'
import { reasonOf } from '../../trace.ts'
import { CALM_CONFIG, type PipelineResult, resultOf } from '../run.ts'
import { Verdict } from '../verdict.ts'
import { AmqpClients } from './clients.ts'
import { AmqpModel, BINDINGS } from './model.ts'
import { SimSession } from './session.ts'

/** A message that is rejected in `loop` expires in `wait`, and then returns. */
const QUEUES = {
  bulk: {},
  shared: {},
  single: { 'x-single-active-consumer': true },
  loop: { 'x-dead-letter-exchange': '', 'x-dead-letter-routing-key': 'wait' },
  wait: { 'x-dead-letter-exchange': '', 'x-dead-letter-routing-key': 'loop', 'x-message-ttl': 200 },
  inbox: {},
  left: {},
  right: {},
}
const CONSUMED = ['bulk', 'shared', 'single', 'loop', 'wait', 'inbox']

/** A clock that jumps by an hour would postpone an expiry beyond the end of the run. */
const FAULTS = FAULT_NAMES.filter((name) => name !== 'clock')
const STORMS = 4
/** Exceeds the timeouts of leases and transactions. */
const STALLED_MS = 120_000

let warmedUp: Promise<unknown> | undefined

export async function runAmqp(seed: number, print?: (line: string) => void): Promise<PipelineResult> {
  // Some lazy imports are cached per process, so the first run would otherwise differ from its repetition.
  await (warmedUp ??= runOnce(0, 1))
  return runOnce(seed, STORMS, print)
}

async function runOnce(seed: number, storms: number, print?: (line: string) => void): Promise<PipelineResult> {
  const config = { ...CALM_CONFIG, ...(dataFaultOf(seed) === 'damage' && DAMAGE_CONFIG) }
  const cluster = new SimCluster({ seed, config, ...(print !== undefined && { print }) })
  const verdict = new Verdict()
  const model = new AmqpModel(verdict)
  const clients = new AmqpClients(cluster, model, verdict)
  try {
    await cluster.begin()
    await cluster.advance(500)
    await cluster.run(declareQueues(cluster))
    const [publishers, consumers] = [clients.startPublishers(), clients.startConsumers()]
    verdict.count('faults', await injectFaults(cluster, storms))
    clients.phase = 'draining'
    await cluster.run(publishers, STALLED_MS)
    await untilNone(cluster, () => unfinished(cluster))
    clients.phase = 'stopped'
    await cluster.run(consumers, STALLED_MS)
    await untilNone(cluster, async () => leftovers(cluster))
    model.judge(await cluster.run(readTopics(cluster)))
  } catch (error) {
    verdict.fail('run-failed', `${reasonOf(error)}; sessions: ${Array.from(clients.sessions, ({ name }) => name).join()}`)
  }
  return resultOf(cluster, verdict, [], 'amqp')
}

async function declareQueues(cluster: SimCluster): Promise<void> {
  const session = await SimSession.open(cluster.node(1), 'setup')
  for (const [name, table] of Object.entries(QUEUES)) await session.declare(name, table)
  for (const [key, queues] of Object.entries(BINDINGS)) for (const queue of queues) await session.bind(queue, key)
  session.close()
}

/** Each storm of faults begins while a message is being written, and is followed by repairs. Returns the number of faults. */
async function injectFaults(cluster: SimCluster, storms: number): Promise<number> {
  const chance = streamOf(cluster.seed, 'pauses')
  const faults = new Faults(cluster, streamOf(cluster.seed, 'faults'), FAULTS)
  const isWriting = (): boolean => cluster.nodes.some(({ life }) => (life?.inside?.broker()?.exchanges.usage.unwrittenBytes ?? 0) > 0)
  for (let storm = 0; storm < storms; storm++) {
    await cluster.advance(between(chance, 500, 3000))
    await cluster.until(isWriting, 1000)
    await cluster.advance(between(chance, 0, 10))
    for (let step = 0; step < 3; step++) {
      faults.step()
      await cluster.advance(between(chance, 1, chance() < 0.3 ? 3000 : 200))
    }
    for (const node of [...cluster.nodes, ...cluster.nodes]) faults.relieve(node)
  }
  faults.heal()
  return faults.count
}

async function untilNone(cluster: SimCluster, findProblems: () => Promise<string[]>): Promise<void> {
  for (const deadlineMs = cluster.time.nowMs + STALLED_MS; ; await cluster.advance(1000)) {
    const problems = await cluster.run(findProblems().catch((error: unknown) => [reasonOf(error)]))
    if (problems.length === 0) return
    must(cluster.time.nowMs < deadlineMs, `after the repair, ${problems.join(', ')}`)
  }
}

async function unfinished(cluster: SimCluster): Promise<string[]> {
  const { life } = cluster.node(1)
  const broker = life?.inside?.broker()
  if (broker === undefined || !cluster.isWhole) return ['a node is down']
  const replicas = Object.keys(QUEUES).flatMap((queue) => cluster.partitionOf(cluster.leaderOf(queue) ?? cluster.node(1), queue) ?? [])
  const ends = replicas.map(({ stableOffset }) => stableOffset)
  const counts = await Promise.race([
    Promise.all(CONSUMED.map((queue) => countJobs(broker, queueNameOf(queue)))),
    new Promise<never>((_, reject) => life?.process.onDeath(() => reject(new Error('node 1 has stopped')))),
  ])
  return [
    ...counts.flatMap(({ ready, inFlight }, at) => (ready + inFlight > 0 ? `${CONSUMED[at]} has ${ready} ready and ${inFlight} held` : [])),
    // A dead letter could otherwise move between two counts.
    ...replicas.flatMap(({ log, name }, at) => (log.logEndOffset === ends[at] ? [] : `${name} has uncommitted records`)),
  ]
}

function leftovers({ image: { topology }, nodes }: SimCluster): string[] {
  const counts = {
    'temporary queues': topology.queues.size - Object.keys(QUEUES).length,
    'bindings of temporary queues': topology.bindingsTo.size - Object.values(BINDINGS).flat().length,
    consumers: topology.consumers.size,
    sessions: 0,
    'bytes of messages': 0,
  }
  for (const { sessions, memoryBytes, usage } of nodes.flatMap(({ life }) => life?.inside?.broker()?.exchanges ?? [])) {
    counts.sessions += sessions.size
    counts['bytes of messages'] += memoryBytes + usage.unwrittenBytes + usage.uncommittedBytes
  }
  return Object.entries(counts).flatMap(([what, count]) => (count === 0 ? [] : `${count} ${what} remain`))
}

async function readTopics(cluster: SimCluster): Promise<Map<string, string[]>> {
  const { tm } = cluster.openClient('reader')
  const logs = new Map<string, string[]>()
  for (const queue of Object.keys(QUEUES))
    logs.set(queue, await Array.fromAsync(tm.consumer(queue, { start: 'earliest', end: 'now' }), ({ value }) => String(value)))
  return logs
}
