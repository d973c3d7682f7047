/**
 * The benchmarks of one node, and of three.
 *
 *   npm run bench                    all of them, half an hour
 *   npm run bench -- produce         those whose name has the word
 *   npm run bench -- --json out.json
 *   npm run bench -- --publish       all of them, into docs/benchmarks/nodes.json; with a word, those in the place of the old ones
 *
 * Each measures its baseline in the same run and prints the ratio: machines differ and are noisy, ratios less so. `compare.ts` sets two
 * files of results side by side.
 */
import { flagsOf, refuse } from '../flags.ts'
import { consumeCold, consumeTail } from './consume.ts'
import { deadLetters } from './dead-letters.ts'
import { delays } from './delays.ts'
import { idleCpu, idleMemory, manyPartitions, parkedConsumers, parkedFetches, startUp } from './footprint.ts'
import type { Case, Result } from './harness.ts'
import { endToEnd, unpipelined } from './latency.ts'
import { produceCompressed, produceFsync, produceReplicated } from './produce.ts'
import { queue } from './queues.ts'
import { recovery } from './recovery.ts'
import { replication } from './replication.ts'
import { beginReport, line, publish, publishPart, table, writeReport } from './report.ts'

const CASES: readonly Case[] = [
  startUp,
  idleMemory,
  idleCpu,
  unpipelined,
  endToEnd,
  produceFsync,
  produceReplicated,
  produceCompressed,
  consumeTail,
  consumeCold,
  replication,
  recovery,
  queue,
  deadLetters,
  delays,
  parkedConsumers,
  parkedFetches,
  manyPartitions,
]

const { values, positionals } = flagsOf({ options: { json: { type: 'string' }, publish: { type: 'boolean' } }, allowPositionals: true })
const chosen = CASES.filter(({ name }) => positionals.length === 0 || positionals.some((word) => name.includes(word)))
if (chosen.length === 0) refuse(`none of these has a word of that: ${CASES.map(({ name }) => name).join('; ')}`)
const report = beginReport()
const results: Result[] = []
console.log(`${report.heading}\n`)
for (const { name, run } of chosen) {
  process.stderr.write(`${name} …\n`)
  for (const result of await run()) {
    results.push(result)
    console.log(line(result))
  }
}
const found = report.finish({ results })
console.log(`\n${table(results)}`)
if (values.json !== undefined) writeReport(values.json, found)
if (values.publish === true && chosen.length === CASES.length) publish('nodes', found)
else if (values.publish === true) publishPart(found)
