/**
 * Detects performance regressions by benchmarking this checkout and another one, such as an earlier commit, in alternation.
 *
 *   git worktree add ../before 7fc2bec && (cd ../before && npm run typecheck)
 *   node scripts/run.mjs scripts/bench/against.ts ../before [--rounds 5] [--availability | --published [words]]
 *
 * Each round starts a new node and client from each checkout. They take turns several times a second, because the speed of
 * a shared machine drifts within seconds. The median and the range of the rounds are reported, and the median of the rounds' changes.
 *
 * `--availability` measures failover and whole-cluster restarts instead of throughput. `--published` runs the workloads of
 * `peers/published-workloads.ts`, or those with one of the words in their name. It needs a build of the other checkout, 0.2.0 or later.
 */
import { fork } from 'node:child_process'
import { on } from 'node:events'
import { join, resolve } from 'node:path'
import { pathToFileURL } from 'node:url'
import { countOf, flagsOf, refuse } from '../flags.ts'
import { runTool } from '../tools.ts'
import type * as Harness from './harness.ts'
import { markdown, show } from './report.ts'
import { awaitTurn } from './turns.ts'
import type * as Workload from './workload.ts'

/** One value for each measurement, or one for each of its turns. */
type Figures = Readonly<Record<string, number | readonly number[]>>

/** Measures two checkouts once, and returns their figures in the same order. */
type Round = (checkouts: readonly [string, string]) => Promise<Figures[]>

/** One measurement in every round, for the other checkout and for this one. */
interface Samples {
  readonly name: string
  readonly there: readonly number[]
  readonly here: readonly number[]
}

/** The number of turns per measurement. */
const TURNS = 8

const { values, positionals } = flagsOf({
  options: {
    rounds: { type: 'string', default: '5' },
    availability: { type: 'boolean' },
    published: { type: 'boolean' },
    measure: { type: 'boolean' },
  },
  allowPositionals: true,
})
const [other, ...words] = positionals
if (other === undefined) refuse('name the directory of the other checkout')

if (values.measure === true) process.send?.(await measure(resolve(other)), () => process.exit())
else await compare(resolve(other), countOf('rounds', values.rounds, 1))

async function compare(before: string, rounds: number): Promise<void> {
  if (values.published === true && !runTool('scripts/build.ts')) refuse('the package cannot be built')
  // Loaded here, so that a `--measure` process has only the client of the checkout that it measures.
  const { measureAvailability } = await import('./availability.ts')
  const { median } = await import('./harness.ts')
  const summary = (all: readonly number[]): string => `${show(median(all))} (${show(Math.min(...all))} to ${show(Math.max(...all))})`
  const inSequence: Round = async ([first, second]) => [await measureAvailability(first), await measureAvailability(second)]
  const samples = await alternate(before, rounds, values.availability === true ? inSequence : measureInTurns)
  const rows = samples.map(({ name, there, here }) => [
    name,
    summary(there),
    summary(here),
    change(median(here.map((is, at) => is / (there[at] ?? Number.NaN)))),
  ])
  console.log(markdown(['median (range)', 'there', 'here', 'change'], rows))
}

/** Measures both checkouts in each round, and reverses their order between rounds. */
async function alternate(before: string, rounds: number, run: Round): Promise<Samples[]> {
  const figures: Figures[][] = []
  for (let round = 0; round < rounds; round++) {
    figures.push(round % 2 === 0 ? await run([before, process.cwd()]) : (await run([process.cwd(), before])).toReversed())
    process.stderr.write(`round ${round + 1} of ${rounds}\n`)
  }
  const valuesOf = (at: 0 | 1, name: string): number[] => figures.flatMap((pair) => pair[at]?.[name] ?? Number.NaN)
  return Object.keys(figures[0]?.[1] ?? {}).map((name) => ({ name, there: valuesOf(0, name), here: valuesOf(1, name) }))
}

function change(ratio: number): string {
  return `${ratio >= 1 ? '+' : ''}${((ratio - 1) * 100).toFixed(0)} %`
}

/** Measures in child processes, so that both checkouts start cold and load their own modules. */
async function measureInTurns(checkouts: readonly string[]): Promise<Figures[]> {
  const children = checkouts.map((checkout) => {
    const options = { cwd: checkout, execPath: join(checkout, 'node_modules/node/bin/node') }
    const child =
      values.published === true
        ? fork(join(import.meta.dirname, 'peers/published-workloads.ts'), words, {
            ...options,
            execArgv: ['--import', import.meta.resolve('./checkout-hooks.ts')],
          })
        : fork(import.meta.filename, ['--measure', checkout], options)
    const messages = on(child, 'message', { close: ['disconnect'] })
    const next = async (): Promise<Figures | 'ready'> => (await messages.next()).value?.[0] ?? refuse(`the benchmark of ${checkout} failed`)
    return { child, next }
  })
  for (const { next } of children) await next()
  const figures: Figures[] = []
  while (figures.length === 0)
    for (const { child, next } of children) {
      child.send('go')
      const message = await next()
      if (message !== 'ready') figures.push(message)
    }
  return figures
}

/** Benchmarks the node and client of `checkout` with that checkout's own harness, whose interface is unchanged since 0.1.0. */
async function measure(checkout: string): Promise<Figures> {
  const load = async <Module>(path: string): Promise<Module> => import(pathToFileURL(join(checkout, path)).href)
  const { withNode, withCost, timed } = await load<typeof Harness>('scripts/bench/harness.ts')
  const { fill, drainMbs } = await load<typeof Workload>('scripts/bench/workload.ts')
  return withNode(async (tm, node) => {
    const figures: Record<string, number> = {}
    const note = async (name: string, records: { count: number; bytes: number }, work: () => Promise<unknown>): Promise<void> => {
      const total = { ms: 0, node: 0, client: 0 }
      for (let turn = 0; turn < TURNS; turn++) {
        await awaitTurn()
        const cost = await withCost([node.pid], records, () => timed(work))
        total.ms += cost.done
        total.node += cost.figures['node CPU-s/M records'] ?? Number.NaN
        total.client += ((cost.figures['client CPU-s/GB'] ?? Number.NaN) * records.bytes) / 1000
      }
      await awaitTurn()
      figures[`${name}: thousand records/s`] = (TURNS * records.count) / total.ms
      figures[`${name}: node CPU-s/M records`] = total.node / TURNS
      figures[`${name}: client CPU-s/M records`] = total.client / TURNS
    }
    for (const bytes of [1024, 100]) {
      const topic = `of-${bytes}`
      const count = bytes === 1024 ? 30_000 : 120_000
      await tm.admin.createTopic(topic, { partitions: 1, durability: 'replicated' })
      await fill(tm, topic, { recordBytes: bytes, recordCount: count, batchBytes: 256 * 1024 })
      await note(`produce ${bytes} B`, { count, bytes }, () =>
        fill(tm, topic, { recordBytes: bytes, recordCount: count, batchBytes: 256 * 1024 }),
      )
      await drainMbs(tm, topic)
      await note(`consume ${bytes} B`, { count: (TURNS + 1) * count, bytes }, () => drainMbs(tm, topic))
    }
    await tm.admin.createTopic('one-by-one', { partitions: 1 })
    await using producer = tm.producer()
    const one = async (count: number): Promise<void> => {
      for (let sent = 0; sent < count; sent++) await producer.send('one-by-one', { value: 'x' })
    }
    await one(1000)
    await note('send and wait, one by one', { count: 250, bytes: 1 }, () => one(250))
    const { residentMib } = await import('./harness.ts')
    return { ...figures, 'peak memory of the node: MiB': residentMib(node.pid, 'peak') }
  })
}
