/**
 * Compares the workflows of tidemark with Restate, and with DBOS on PostgreSQL: one node each, with fsync.
 *
 *   node scripts/run.mjs scripts/bench/peers/workflows.ts [--rounds 5] [--no-build] [--json out.json]
 *
 * README.md describes how to install the peers.
 */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { POSTGRES_MISSING, startPostgres } from '../../../test/support/postgres-server.ts'
import { freePort } from '../../../test/support/node-process.ts'
import { countOf, flagsOf, refuse } from '../../flags.ts'
import { buildPackage, inDirectory, median, type Result, ratioResult } from '../harness.ts'
import { beginReport, table, writeReport } from '../report.ts'
import { warmUp } from '../warm-up.ts'
import { ServerProcess, startPeer, turns } from './peer.ts'
import { tidemark } from './tidemark.ts'
import { workflowClient } from './workflow-client.ts'

const WORKLOADS = [
  { name: 'three-step runs, 100 callers', callers: 100, steps: 3, unit: 'runs/s', atLeast: 5 },
  { name: 'three-step runs, one caller', callers: 1, steps: 3, unit: 'runs/s', atLeast: 2 },
  { name: 'steps of one run', callers: 1, steps: 300, unit: 'steps/s', atLeast: 2 },
] as const

const TURN_SECONDS = 1
const WARM_ROUNDS_MAX = 60

type Client = Awaited<ReturnType<typeof workflowClient>>

const { values } = flagsOf({
  options: { 'no-build': { type: 'boolean' }, rounds: { type: 'string', default: '5' }, json: { type: 'string' } },
})
const rounds = countOf('rounds', values.rounds, 1)
if (!values['no-build']) buildPackage()

const report = beginReport()
console.log(report.heading)
const results = await inDirectory(async (directory) => {
  const postgres = (await startPostgres(['fsync=on', 'deadlock_timeout=1s'])) ?? refuse(POSTGRES_MISSING)
  const [ours, restate] = [await startPeer(tidemark, directory, true), await startRestate(directory)]
  const address = `127.0.0.1:${ours.port}`
  const clients = {
    tidemark: await workflowClient('tidemark', address),
    Restate: await workflowClient('restate', restate.address),
    DBOS: await workflowClient('dbos', postgres.url),
  }
  const measured: Result[] = []
  for (const workload of WORKLOADS) measured.push(await compare(workload, clients))
  measured.push(await inAdds(clients.tidemark, await workflowClient('tidemark-add', address)))
  for (const client of Object.values(clients)) client.close()
  await Promise.all([ours.stop(), restate.server.stop(), postgres.close()])
  return measured
})
console.log(`\n${table(results)}`)
if (values.json !== undefined) writeReport(values.json, report.finish({ results }))
process.exit()

/** By default, Restate listens on every interface and reports its usage. */
async function startRestate(directory: string) {
  const [node, admin, ingress] = [await freePort(), await freePort(), await freePort()]
  const settings = [
    ...[`base-dir = ${JSON.stringify(join(directory, 'restate'))}`, 'log-filter = "error"', 'disable-telemetry = true'],
    ...['listen-mode = "tcp"', 'bind-ip = "127.0.0.1"', 'advertised-host = "127.0.0.1"', `bind-port = ${node}`],
    ...['[admin]', `bind-address = "127.0.0.1:${admin}"`, '[ingress]', `bind-address = "127.0.0.1:${ingress}"`],
  ]
  const file = join(directory, 'restate.toml')
  writeFileSync(file, settings.join('\n'))
  const program = join(
    import.meta.dirname,
    `node_modules/@restatedev/restate-server-${process.platform}-${process.arch}/bin/restate-server`,
  )
  const server = new ServerProcess(program, '--config-file', file)
  for (const port of [admin, ingress]) await server.untilListening(port)
  return { server, address: `http://127.0.0.1:${ingress} http://127.0.0.1:${admin}` }
}

/** The runs per second of each client in each round, after a warm-up. */
async function ratesOf(name: string, clients: readonly Client[], callers: number, steps: number): Promise<number[][]> {
  const round = async (number: number): Promise<number[]> => {
    const rates: number[] = []
    for (const [at, client] of turns([...clients.entries()], number)) rates[at] = await client.run(callers, steps, TURN_SECONDS)
    return rates
  }
  const measured: number[][] = []
  await warmUp(name, WARM_ROUNDS_MAX, round)
  for (let number = 0; number < rounds; number++) measured.push(await round(number))
  return clients.map((_, at) => measured.map((rates) => rates[at] as number))
}

async function compare(
  { name, callers, steps, unit, atLeast }: (typeof WORKLOADS)[number],
  clients: Record<string, Client>,
): Promise<Result> {
  const scale = unit === 'steps/s' ? steps : 1
  const [ours = [], ...theirs] = (await ratesOf(name, Object.values(clients), callers, steps)).map((rates) =>
    rates.map((rate) => rate * scale),
  )
  const figures = Object.fromEntries(theirs.map((rates, at) => [Object.keys(clients)[at + 1] as string, median(rates)]))
  const [against, baseline] = Object.entries(figures).reduce((a, b) => (b[1] > a[1] ? b : a))
  const range = [Math.min(...ours), Math.max(...ours)] as const
  return ratioResult({ name, ours: median(ours), range, baseline, unit, against, budget: `≥ ${atLeast}`, atLeast, figures })
}

async function inAdds(runs: Client, adds: Client): Promise<Result> {
  const [stepMs = 0, addMs = 0] = (await ratesOf('a step', [runs, adds], 1, 300)).map((rates) => 1000 / 300 / median(rates))
  adds.close()
  return ratioResult({
    name: 'a step',
    ours: stepMs,
    baseline: addMs,
    unit: 'ms',
    against: 'an awaited add',
    budget: '≤ 1.5 ×',
    atMost: 1.5,
  })
}
