/**
 * Measures a processor with many keys, in a child process with a heap of 256 MiB. Exits with status 1 if a goal is missed.
 *
 *   node scripts/run.mjs scripts/bench/processors.ts [--keys 10000000]
 */
import { fork } from 'node:child_process'
import { once } from 'node:events'
import { connect, json, type Tidemark, topic } from '../../client/index.ts'
import { countOf, flagsOf } from '../flags.ts'
import { inDirectory, reportGoal, timed, withNode } from './harness.ts'

const Keys = topic('keys', { key: 'string', value: 'string' })
/** As many records come before each sample, so that it includes the writes that the state file defers. */
const SAMPLE = 500_000

if (process.send === undefined) await inDirectory((directory) => withNode((tm, { address }) => measure(tm, address, directory)))
else await count(...(process.argv.slice(2) as [string, string]))

/** Reports each record whose value is `last`. */
async function count(address: string, directory: string): Promise<void> {
  await using tm = await connect(address)
  process.once('disconnect', () => void tm.close())
  await tm.processor(Keys, { group: 'counter', state: json<number>(), directory }).run({
    record({ value }, { state }) {
      state.set((state.get() ?? 0) + 1)
      if (value === 'last') process.send?.('done')
    },
  })
}

async function measure(tm: Tidemark, address: string, directory: string): Promise<void> {
  const keyCount = countOf('keys', flagsOf({ options: { keys: { type: 'string', default: '10000000' } } }).values.keys, 1_000_000)
  await tm.admin.createTopic(Keys, { partitions: 1 })
  const send = async (from: number, to: number, keyAt: (at: number) => number): Promise<void> => {
    for (let start = from; start < to; start += 10_000) {
      const length = Math.min(10_000, to - start)
      const records = Array.from({ length }, (_, at) => ({
        key: `${keyAt(start + at)}`.padStart(8, '0'),
        value: start + at === to - 1 ? 'last' : '',
      }))
      await tm.producer().send(Keys, records)
    }
  }
  const start = () => fork(import.meta.filename, [address, directory], { execArgv: ['--max-old-space-size=256'] })
  let child = start()
  const processed = (...range: Parameters<typeof send>): Promise<number> =>
    timed(() => Promise.all([once(child, 'message'), send(...range)]))
  const costs: number[] = []
  for (const [from, to] of [
    [0, keyCount / 10],
    [keyCount / 10, keyCount],
  ] as const) {
    await processed(from, to, (at) => at)
    const sample = () => processed(0, SAMPLE, () => Math.floor(Math.random() * to))
    await sample()
    costs.push((1000 * (await sample())) / SAMPLE)
  }
  const [small, large] = costs as [number, number]
  reportGoal(`a record for one of ${keyCount} keys takes ${large.toFixed(1)} µs, and ${small.toFixed(1)} µs at a tenth`, large <= 2 * small)
  child.disconnect()
  await once(child, 'exit')
  child = start()
  const resumedMs = Math.round(await processed(0, 1, () => 0))
  reportGoal(`a restart resumes after ${resumedMs} ms`, resumedMs < 5000)
  child.disconnect()
  await once(child, 'exit')
}
