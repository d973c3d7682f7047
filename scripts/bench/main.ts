/**
 * Runs the benchmarks of a single node and of a three-node cluster.
 *
 *   npm run bench                    all benchmarks, about half an hour
 *   npm run bench -- produce         only those with this word in their name
 *   npm run bench -- --json out.json
 *   npm run bench -- interfaces      each feature through each of its interfaces; see `interfaces/main.ts`
 *   npm run bench -- --publish       those of docs/reference/performance.md; see `publish.ts`
 *
 * Each benchmark measures a baseline in the same run and prints the ratio, which varies less between machines than absolute values.
 * `compare.ts` compares two result files.
 */
import { flagsOf, refuse } from '../flags.ts'
import { archiveProduce, archiveReads } from './archive.ts'
import { consumeCold, consumeTail } from './consume.ts'
import { cores } from './cores.ts'
import { deadLetters } from './dead-letters.ts'
import { delays } from './delays.ts'
import { failover } from './failover.ts'
import { filters } from './filters.ts'
import { avroCodec } from './avro.ts'
import { idleCpu, idleMemory, manyPartitions, parkedConsumers, parkedFetches, startUp } from './footprint.ts'
import type { Case, Result } from './harness.ts'
import { resultLookup } from './job-results.ts'
import { jsonCodec } from './json-codec.ts'
import { endToEnd, unpipelined } from './latency.ts'
import { overload } from './overload.ts'
import { produceCompressed, produceFsync, produceReplicated, produceWithSend } from './produce.ts'
import { PUBLISHED } from './published-cases.ts'
import { queue } from './queues.ts'
import { recovery } from './recovery.ts'
import { idlePartitions, replication } from './replication.ts'
import { beginReport, line, saveReport, table } from './report.ts'
import { restorePoint } from './restore-points.ts'
import { routes } from './routes.ts'
import { schemaLookup } from './schema-lookup.ts'
import { schemaValidation } from './schema-validation.ts'
import { tableLoad } from './tables.ts'
import { tracing } from './tracing.ts'
import { transactions } from './transactions.ts'

const CASES: readonly Case[] = [
  startUp,
  idleMemory,
  idleCpu,
  cores,
  unpipelined,
  endToEnd,
  produceFsync,
  produceReplicated,
  produceCompressed,
  produceWithSend,
  consumeTail,
  consumeCold,
  replication,
  ...failover,
  idlePartitions,
  recovery,
  queue,
  resultLookup,
  schemaLookup,
  schemaValidation,
  overload,
  tableLoad,
  filters,
  avroCodec,
  jsonCodec,
  routes,
  tracing,
  transactions,
  archiveProduce,
  archiveReads,
  restorePoint,
  deadLetters,
  delays,
  parkedConsumers,
  parkedFetches,
  manyPartitions,
]

if (process.argv[2] === 'interfaces') {
  // Loaded here, so that its clients do not add to the heap of the other benchmarks.
  const { compareInterfaces } = await import('./interfaces/main.ts')
  await compareInterfaces(process.argv.slice(3))
} else await runCases()

async function runCases(): Promise<void> {
  const { values, positionals } = flagsOf({ options: { json: { type: 'string' }, publish: { type: 'boolean' } }, allowPositionals: true })
  if (values.publish === true && positionals.length > 0) refuse('--publish runs a fixed set of benchmarks, and takes no names')
  const chosen = (values.publish === true ? PUBLISHED : CASES).filter(
    ({ name }) => positionals.length === 0 || positionals.some((word) => name.includes(word)),
  )
  if (chosen.length === 0) refuse(`no benchmark matches; the benchmarks are: ${CASES.map(({ name }) => name).join('; ')}`)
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
  saveReport('nodes', found, values)
}
