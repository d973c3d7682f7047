/**
 * Measures the memory of a million deduplication ids, as the growth of the heap and the buffers of a node that has run their jobs.
 *
 *   node scripts/run.mjs scripts/bench/dedupe-memory.ts
 */
import { setTimeout } from 'node:timers/promises'
import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { defaultNodeConfig } from '../../broker/config/config.ts'
import { startNode } from '../../broker/node/server.ts'
import { connect } from '../../client/index.ts'
import { nodeRuntime } from '../../runtime/node.ts'
import { inDirectory } from './harness.ts'

const JOBS = 1_000_000
const STEP = 5000
const BUDGET_MIB = 100

setFlagsFromString('--expose-gc')
const collect = runInNewContext('gc') as () => void

const grownMib = await inDirectory(async (dataDir) => {
  const log = { debug() {}, info() {}, warn() {}, error: console.error }
  const node = await startNode(defaultNodeConfig({ dataDir, listen: [{ host: '127.0.0.1', port: 0 }] }), nodeRuntime(log))
  const tm = await connect(node.port)
  await tm.admin.createTopic('jobs', { partitions: 1, configs: { 'jobs.dedupe.window.ms': '1d' } })
  const queue = tm.queue('jobs', { group: 'workers' })
  void queue.work(() => {}, { concurrency: 1000 })
  const memoryAfter = async (dedupeOf: (at: number) => string | undefined): Promise<number> => {
    for (let from = 0; from < JOBS; from += STEP) {
      const ids = await Promise.all(Array.from({ length: STEP }, (_, at) => queue.add('job', { dedupe: dedupeOf(from + at) })))
      await queue.result(ids.at(-1) as string)
    }
    // Let the last outcomes move to the results topic. Buffers are freed some time after a collection.
    for (let pass = 0; pass < 3; pass++) await setTimeout(1000).then(collect)
    const { heapUsed, external } = process.memoryUsage()
    return (heapUsed + external) / 2 ** 20
  }
  // The first million fills the caches.
  const before = await memoryAfter(() => undefined)
  const after = await memoryAfter((at) => `upload-${at}`)
  const again = await queue.add('job', { dedupe: 'upload-0' })
  await queue.result(again)
  if ((await queue.status(again)).duplicateOf === undefined) throw new Error('the first id was forgotten')
  await tm.close()
  await node.close()
  return after - before
})
console.log(`a million deduplication ids: ${grownMib.toFixed(1)} MiB (budget ${BUDGET_MIB} MiB)`)
process.exitCode = Number(grownMib > BUDGET_MIB)
