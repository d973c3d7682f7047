/**
 * Detects performance regressions by benchmarking this checkout and another one, such as an earlier commit, in alternation.
 *
 *   git worktree add ../before 7fc2bec && (cd ../before && npm run typecheck)
 *   node scripts/run.mjs scripts/bench/against.ts ../before [--rounds 5] [--availability]
 *
 * Each round starts a new node and client from each checkout. The median and the range of the rounds are reported.
 *
 * `--availability` measures failover and whole-cluster restarts instead of throughput.
 */
import { execFileSync } from 'node:child_process'
import { join, resolve } from 'node:path'
import { pathToFileURL } from 'node:url'
import { countOf, flagsOf, refuse } from '../flags.ts'
import type * as Harness from './harness.ts'
import { markdown, show } from './report.ts'
import type * as Workload from './workload.ts'

type Figures = Readonly<Record<string, number>>

/** One measurement in every round, for the other checkout and for this one. */
interface Samples {
  readonly name: string
  readonly there: readonly number[]
  readonly here: readonly number[]
}

/** One pass over a topic takes a fraction of a second, which is too short to measure. */
const DRAINS = 5

const { values, positionals } = flagsOf({
  options: { rounds: { type: 'string', default: '5' }, availability: { type: 'boolean' }, measure: { type: 'boolean' } },
  allowPositionals: true,
})
const [other] = positionals
if (other === undefined) refuse('name the directory of the other checkout')

if (values.measure === true) console.log(JSON.stringify(await measure(resolve(other))))
else await compare(resolve(other), countOf('rounds', values.rounds, 1))

async function compare(before: string, rounds: number): Promise<void> {
  // Loaded here, so that a `--measure` process has only the client of the checkout that it measures.
  const { measureAvailability } = await import('./availability.ts')
  const { median } = await import('./harness.ts')
  const summary = (all: readonly number[]): string => `${show(median(all))} (${show(Math.min(...all))} to ${show(Math.max(...all))})`
  const samples = await alternate(before, rounds, values.availability === true ? measureAvailability : measureApart)
  const rows = samples.map(({ name, there, here }) => [name, summary(there), summary(here), change(median(there), median(here))])
  console.log(markdown(['median (range)', 'there', 'here', 'change'], rows))
}

/** Measures both checkouts in each round, and reverses their order between rounds. */
async function alternate(before: string, rounds: number, run: (checkout: string) => Figures | Promise<Figures>): Promise<Samples[]> {
  const checkouts = [before, process.cwd()] as const
  const figures: [Figures[], Figures[]] = [[], []]
  for (let round = 0; round < rounds; round++) {
    for (const at of round % 2 === 0 ? ([0, 1] as const) : ([1, 0] as const)) figures[at].push(await run(checkouts[at]))
    process.stderr.write(`round ${round + 1} of ${rounds}\n`)
  }
  const valuesOf = (at: 0 | 1, name: string): number[] => figures[at].map((one) => one[name] ?? Number.NaN)
  return Object.keys(figures[1][0] ?? {}).map((name) => ({ name, there: valuesOf(0, name), here: valuesOf(1, name) }))
}

function change(was: number, is: number): string {
  return `${is >= was ? '+' : ''}${((is / was - 1) * 100).toFixed(0)} %`
}

/** Measures in a child process, so that both checkouts start cold and load their own modules. */
function measureApart(checkout: string): Figures {
  const node = join(checkout, 'node_modules/node/bin/node')
  return JSON.parse(
    execFileSync(node, [import.meta.filename, '--measure', checkout], {
      cwd: checkout,
      encoding: 'utf8',
      stdio: ['ignore', 'pipe', 'inherit'],
    }),
  )
}

/** Benchmarks the node and client of `checkout` with that checkout's own harness, whose interface is unchanged since 0.1.0. */
async function measure(checkout: string): Promise<Figures> {
  const load = async <Module>(path: string): Promise<Module> => import(pathToFileURL(join(checkout, path)).href)
  const { withNode, withCost, timed } = await load<typeof Harness>('scripts/bench/harness.ts')
  const { fill, drainMbs } = await load<typeof Workload>('scripts/bench/workload.ts')
  return withNode(async (tm, node) => {
    const figures: Record<string, number> = {}
    const note = async (name: string, records: { count: number; bytes: number }, work: () => Promise<unknown>): Promise<void> => {
      const cost = await withCost([node.pid], records, () => timed(work))
      figures[`${name}: thousand records/s`] = records.count / cost.done
      figures[`${name}: node CPU-s/M records`] = cost.figures['node CPU-s/M records'] ?? Number.NaN
      figures[`${name}: client CPU-s/M records`] = ((cost.figures['client CPU-s/GB'] ?? Number.NaN) * records.bytes) / 1000
    }
    for (const bytes of [1024, 100]) {
      const topic = `of-${bytes}`
      const count = bytes === 1024 ? 150_000 : 600_000
      await tm.admin.createTopic(topic, { partitions: 1, durability: 'replicated' })
      await fill(tm, topic, { recordBytes: bytes, recordCount: count / 3, batchBytes: 256 * 1024 })
      await note(`produce ${bytes} B`, { count, bytes }, () =>
        fill(tm, topic, { recordBytes: bytes, recordCount: count, batchBytes: 256 * 1024 }),
      )
      await drainMbs(tm, topic)
      await note(`consume ${bytes} B`, { count: (DRAINS * count * 4) / 3, bytes }, async () => {
        for (let pass = 0; pass < DRAINS; pass++) await drainMbs(tm, topic)
      })
    }
    await tm.admin.createTopic('one-by-one', { partitions: 1 })
    await using producer = tm.producer()
    const one = async (count: number): Promise<void> => {
      for (let sent = 0; sent < count; sent++) await producer.send('one-by-one', { value: 'x' })
    }
    await one(1000)
    await note('send and wait, one by one', { count: 4000, bytes: 1 }, () => one(4000))
    const { residentMib } = await import('./harness.ts')
    return { ...figures, 'peak memory of the node: MiB': residentMib(node.pid, 'peak') }
  })
}
