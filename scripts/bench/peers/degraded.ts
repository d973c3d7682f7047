/**
 * Measures how one degraded node of three affects connected clients, on tidemark, on another checkout and on Apache Kafka.
 *
 *   node scripts/run.mjs scripts/bench/peers/degraded.ts [--checkout ../before] [--systems tidemark,checkout,kafka]
 *     [--faults frozen-standby,frozen-active,fsync-200,fsync-500,inbound] [--rounds 1] [--seconds 45] [--json FILE] [--publish]
 *
 * The other checkout must be built. `--seconds` is the time limit for a recovery. README.md describes the installation and the method.
 */
import { existsSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { countOf, flagsOf, knownOf, refuse } from '../../flags.ts'
import { root } from '../../tools.ts'
import { buildPackage, inDirectory, median } from '../harness.ts'
import { beginReport, markdown, saveReport, show } from '../report.ts'
import { type SteadyClient, startKafkaClient, startTidemarkClient, type Workload } from './degraded-clients.ts'
import { FAULTS, type Fault, type Measurements } from './degraded-faults.ts'
import { kafka, kafkaNodes } from './kafka.ts'
import { type ClusterOptions, type Launch, outputOf, type ServerProcess, turns } from './peer.ts'
import { tidemarkNodes } from './tidemark.ts'

interface System {
  /** The name for `--systems`. */
  readonly name: string
  /** The duration of the load before the fault. */
  readonly warmUpMs: number
  nodes(directories: readonly string[], options: ClusterOptions): Promise<Launch[]>
  startClient(ports: readonly number[], workload: Workload): Promise<SteadyClient>
}

/** The JVM needs longer to reach a steady latency. */
const KAFKA: System = { name: 'kafka', warmUpMs: 20_000, nodes: kafkaNodes, startClient: startKafkaClient }

const { values } = flagsOf({
  options: {
    checkout: { type: 'string' },
    systems: { type: 'string' },
    faults: { type: 'string' },
    rounds: { type: 'string', default: '1' },
    seconds: { type: 'string', default: '45' },
    json: { type: 'string' },
    publish: { type: 'boolean' },
  },
})
const rounds = countOf('rounds', values.rounds, 1)
const limitSeconds = countOf('seconds', values.seconds, 5)
const other = values.checkout === undefined ? undefined : resolve(values.checkout)
if (other !== undefined && !existsSync(join(other, 'dist'))) refuse(`${other} has no build; run "npm run build" there`)
const others = other === undefined ? [] : [tidemarkOf('checkout', other)]
const systems = selected('system', [tidemarkOf('tidemark', root), ...others, KAFKA], values.systems)
const faults = selected('fault', FAULTS, values.faults)
const kafkaVersion = systems.includes(KAFKA)
  ? (kafka.version() ?? refuse('Apache Kafka is not installed; see scripts/bench/peers/README.md'))
  : undefined
if (values.publish === true && (values.systems ?? values.faults) !== undefined)
  refuse('only a run of all systems and faults can be published')

if (systems.some(({ name }) => name === 'tidemark')) buildPackage()
const report = beginReport()
console.log(report.heading)
/** The milliseconds of each round, by metric and system. Null means no recovery within `limitSeconds`. */
const results: Record<string, Record<string, (number | null)[]>> = {}
for (let round = 0; round < rounds; round++)
  for (const fault of faults)
    for (const system of turns(systems, round))
      for (const [metric, ms] of Object.entries(await inDirectory((directory) => runTrial(system, fault, directory)))) {
        const ofMetric = (results[`${fault.title}: ${metric}`] ??= {})
        ofMetric[system.name] = [...(ofMetric[system.name] ?? []), ms]
        console.error(`${system.name}, ${fault.title}: ${metric}: ${summaryOf([ms])}`)
      }
const names = systems.map(({ name }) => name)
const rows = Object.entries(results).map(([metric, bySystem]) => [metric, ...names.map((name) => summaryOf(bySystem[name] ?? []))])
console.log(`\n${markdown(['one of three nodes', ...names], rows)}`)
const checkoutCode = other === undefined ? undefined : outputOf('git', '-C', other, 'rev-parse', '--short', 'HEAD')?.trim()
const found = report.finish({ kafkaVersion, checkoutCode, limitSeconds, results })
saveReport('degraded', found, values)
process.exit()

function tidemarkOf(name: string, checkout: string): System {
  return {
    name,
    warmUpMs: 10_000,
    nodes: (directories, options) => tidemarkNodes(directories, options, checkout),
    startClient: (ports, workload) => startTidemarkClient(checkout, ports, workload),
  }
}

/** The items that a comma-separated flag names, or all of them if it is absent. */
function selected<Item extends { readonly name: string }>(what: string, all: readonly Item[], flag: string | undefined): Item[] {
  const known = all.map(({ name }) => name)
  const wanted = knownOf(what, flag?.split(',') ?? known, known)
  return all.filter(({ name }) => wanted.includes(name))
}

/** Each trial has a new cluster, because an earlier fault would affect the leaders and the probation periods. */
async function runTrial(system: System, fault: Fault, directory: string): Promise<Measurements> {
  await using cleanup = new AsyncDisposableStack()
  const { measure, advertisedPort = (port) => port, ...options } = fault.prepare(directory, cleanup)
  const directories = [1, 2, 3].map((nodeId) => join(directory, `node-${nodeId}`))
  const launches = await system.nodes(directories, options)
  const nodes = launches.map(({ start }) => cleanup.adopt(start(), (node) => node.stop('SIGKILL')))
  await Promise.all(nodes.map((node, at) => node.untilListening((launches[at] as Launch).port)))
  const ports = launches.map(({ port }) => advertisedPort(port))
  const client = cleanup.adopt(await system.startClient(ports, fault.workload), (started) => started.close())
  await sleep(system.warmUpMs)
  const controllerId = await client.activeController()
  const nodeId = fault.isActiveController ? controllerId : (controllerId % nodes.length) + 1
  const measurements = await measure({ client, nodeId, pids: (nodes[nodeId - 1] as ServerProcess).pids, limitMs: limitSeconds * 1000 })
  for (const node of nodes) node.checkAlive()
  return measurements
}

/** The median of the rounds, and their range. */
function summaryOf(all: readonly (number | null)[]): string {
  if (all.length === 0) return '–'
  const text = (ms: number): string => (Number.isFinite(ms) ? `${show(ms)} ms` : `no recovery within ${limitSeconds} s`)
  const times = all.map((ms) => ms ?? Number.POSITIVE_INFINITY)
  const [least, most] = [Math.min(...times), Math.max(...times)]
  return text(median(times)) + (least === most ? '' : ` (${text(least)} to ${text(most)})`)
}
