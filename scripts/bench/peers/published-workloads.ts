/**
 * One side of `../against.ts --published`: runs tidemark alone in the single-node workloads of docs/reference/performance.md, except those of the
 * SQS API and the job options, which 0.2.0 lacks. The arguments select workloads by name.
 */
import { refuse } from '../../flags.ts'
import { type Case, inDirectory, percentile } from '../harness.ts'
import { PUBLISHED } from '../published-cases.ts'
import { beginTurns, nextTurn } from '../turns.ts'
import { LOADS, openChannel } from './broadcast-loads.ts'
import { COLUMNS, type Column, Comparison } from './comparison.ts'
import { startPeer } from './peer.ts'
import { type QueueLibrary, queueClient } from './queue-client.ts'
import { tidemark } from './tidemark.ts'

const WARM_TURNS = 5
const TURNS = 10
const TURN_SECONDS = 0.4

const figures: Record<string, number[]> = {}

const WORKLOADS: readonly (readonly [string, (name: string) => Promise<void>])[] = [
  ['jobs', (name) => queue(name, 'tidemark', 20_000)],
  ['jobs with results', (name) => queue(name, 'tidemark-results', 20_000)],
  ['jobs, add one', (name) => queue(name, 'tidemark-add', 800)],
  ['jobs, add one and await its result', (name) => queue(name, 'tidemark-round-trip', 250)],
  ['broadcast', broadcast],
  ['own client', (name) => singleNode(name, COLUMNS.slice(0, 1))],
  ['Java client', (name) => singleNode(name, COLUMNS.slice(1, 2))],
  ...PUBLISHED.map((one) => [one.name, () => feature(one)] as const),
]

const words = process.argv.slice(2)
const chosen = WORKLOADS.filter(([name]) => words.length === 0 || words.some((word) => name.includes(word)))
if (chosen.length === 0) refuse(`no workload matches; the workloads are: ${WORKLOADS.map(([name]) => name).join('; ')}`)
process.once('disconnect', () => process.exit())
await beginTurns()
for (const [name, run] of chosen) await run(name)
process.send?.(figures, () => process.exit())

function record(name: string, ...values: readonly number[]): void {
  figures[name] = [...(figures[name] ?? []), ...values]
}

function withServer(work: (port: number) => Promise<void>): Promise<void> {
  return inDirectory(async (directory) => {
    const server = await startPeer(tidemark, directory, true)
    await work(server.port)
    await server.stop()
  })
}

function queue(name: string, library: QueueLibrary, jobs: number): Promise<void> {
  return withServer(async (port) => {
    const client = await queueClient(library, port)
    for (let turn = 0; turn < WARM_TURNS + TURNS; turn++) {
      await nextTurn()
      const rate = await client.run(`q${turn}`, jobs)
      if (turn >= WARM_TURNS) record(`${name}, jobs/s`, rate)
    }
    client.close()
  })
}

function broadcast(): Promise<void> {
  return withServer(async (port) => {
    for (const load of LOADS) {
      const { run, close } = await openChannel({ library: 'tidemark', port }, load)
      await run(load.warmUpCount, 2 * load.perSecond)
      for (let turn = 0; turn < TURNS; turn++) {
        await nextTurn()
        const latenciesMs = (await run(load.count, load.perSecond)).sort((a, b) => a - b)
        for (const rank of [50, 99]) record(`broadcast to ${load.subscribers}, p${rank}, ms`, percentile(latenciesMs, rank))
      }
      close()
    }
  })
}

async function singleNode(name: string, columns: readonly Column[]): Promise<void> {
  const rows = await inDirectory((directory) => new Comparison(columns, directory, TURN_SECONDS).run(TURNS))
  for (const { row, rounds } of rows) record(`${name}: ${row}`, ...rounds)
}

async function feature({ run }: Case): Promise<void> {
  for (const { name, unit, ours } of await run()) record(`${name}, ${unit}`, ours)
}
