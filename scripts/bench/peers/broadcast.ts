/**
 * Compares the broadcast latency of tidemark and Redis pub/sub in one run: the time from the publish call to a subscriber's handler.
 *
 *   node scripts/run.mjs scripts/bench/peers/broadcast.ts [--rounds 4] [--json out.json] [--publish]
 *
 * README.md describes how to install Redis, and the method.
 */
import { countOf, flagsOf, refuse } from '../../flags.ts'
import { buildPackage, inDirectory, percentile, ratioResult, type Result } from '../harness.ts'
import { beginReport, saveReport, table } from '../report.ts'
import type { BroadcastLibrary } from './broadcast-client.ts'
import { LOADS, type Load, openChannel, type Server } from './broadcast-loads.ts'
import { type Peer, startPeer, turns } from './peer.ts'
import { redis } from './redis.ts'
import { tidemark } from './tidemark.ts'

const PEERS: Readonly<Record<BroadcastLibrary, Peer>> = { tidemark, redis }

const { values } = flagsOf({
  options: { rounds: { type: 'string', default: '4' }, json: { type: 'string' }, publish: { type: 'boolean' } },
})
const rounds = countOf('rounds', values.rounds, 1)
if (redis.version() === undefined) refuse('redis-server is not installed; see scripts/bench/peers/README.md')
buildPackage()

const report = beginReport()
console.log(report.heading)
const results = await inDirectory(async (directory) => {
  const servers = await Promise.all([start('tidemark', directory), start('redis', directory)])
  const measured: Result[] = []
  for (const load of LOADS) measured.push(...(await compare(servers, load)))
  await Promise.all(servers.map(({ stop }) => stop()))
  return measured
})
const found = report.finish({ results })
console.log(`\n${table(results)}`)
saveReport('broadcast', found, values)
process.exit()

async function start(library: BroadcastLibrary, directory: string): Promise<Server & { readonly stop: () => Promise<void> }> {
  return { library, ...(await startPeer(PEERS[library], directory, false)) }
}

/** Measures one load on both servers, which take turns. `servers` has tidemark first. */
async function compare(servers: readonly Server[], load: Load): Promise<Result[]> {
  const channels = await Promise.all(servers.map((server) => openChannel(server, load)))
  for (const { run } of channels) await run(load.warmUpCount, 2 * load.perSecond)
  for (let round = 0; round < rounds; round++)
    for (const { run, latenciesMs } of turns(channels, round)) latenciesMs.push(...(await run(load.count, load.perSecond)))
  for (const { close } of channels) close()
  const [ours = [], theirs = []] = channels.map(({ latenciesMs }) => latenciesMs.sort((a, b) => a - b))
  const budgets = load.subscribers === 1 ? { 50: 2, 99: 3 } : { 50: 1.3, 99: 2 }
  return ([50, 99] as const).map((rank) =>
    ratioResult({
      name: `broadcast to ${load.subscribers} subscriber${load.subscribers === 1 ? '' : 's'}, ${load.perSecond} messages/s, p${rank}`,
      ours: percentile(ours, rank),
      baseline: percentile(theirs, rank),
      unit: 'ms',
      against: `Redis ${redis.version()} pub/sub`,
      budget: `≤ ${budgets[rank]} ×`,
      atMost: budgets[rank],
    }),
  )
}
