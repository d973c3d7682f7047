/**
 * Tests exactly-once processing with Kafka Streams. Two instances of a word count run against three nodes, while instances and nodes are
 * killed and restarted. The committed output must count each word of the text from 1 to its total, without a repeat or a gap.
 *
 *   node scripts/run.mjs test/interop/kafka-clients/streams.ts [--words 250000] [--rounds 1] [--guarantee exactly_once_v2]
 *
 * The text is the Markdown documentation of this project and its dependencies. Each round applies every fault once. With
 * `--guarantee at_least_once`, the check is expected to fail. On a failure, the program exits with status 1 and keeps the data and the logs.
 * It requires a JDK and Maven, and is not part of `.ci/run`.
 */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { connect } from '../../../client/index.ts'
import { countOf, flagsOf, knownOf } from '../../../scripts/flags.ts'
import { ClusterProcess } from '../../support/cluster-process.ts'
import { Application, installStreams } from './streams/application.ts'
import { FaultDrive } from './streams/faults.ts'
import { compareCounts, readText } from './streams/text.ts'

const DIFFERENCES_SHOWN = 5

const { values: flags } = flagsOf({
  options: {
    words: { type: 'string', default: '250000' },
    rounds: { type: 'string', default: '1' },
    guarantee: { type: 'string', default: 'exactly_once_v2' },
  },
})
knownOf('guarantee', [flags.guarantee], ['exactly_once_v2', 'at_least_once'])
const rounds = countOf('rounds', flags.rounds, 1)
const text = readText(countOf('words', flags.words, 10_000 * rounds))
const java = await installStreams()

const directory = mkdtempSync(join(tmpdir(), 'tidemark-streams-'))
const cluster = await ClusterProcess.prepare(directory, ['127.0.0.1', '127.0.0.1', '127.0.0.1'], {})
for (const [at, node] of cluster.nodes.entries()) node.logPath = join(directory, `node-${at + 1}.log`)
const application = new Application(java, cluster.addresses, flags.guarantee, directory)
for (const signal of ['SIGINT', 'SIGTERM'] as const) process.on(signal, () => process.exit(1))
process.on('exit', (status) => {
  for (const child of [...application.instances, ...cluster.nodes]) child.signal('SIGKILL')
  if (status === 0) rmSync(directory, { recursive: true, force: true, maxRetries: 3 })
  else console.log(`the data and the logs are in ${directory}`)
})

await Promise.all(cluster.nodes.map((node) => node.start()))
const tm = await connect(cluster.addresses)
await new FaultDrive(tm, cluster.nodes, application.instances).run(text, rounds)
await Promise.all(application.instances.map((instance) => instance.stop('SIGKILL')))

const committed = await application.read('read_committed')
const abortedCount = (await application.read('read_uncommitted')).length - committed.length
const differences = compareCounts(text, committed)
console.log(`input: ${text.wordCount} words, ${text.counts.size} distinct`)
console.log(`output: ${committed.length} committed records, ${abortedCount} aborted`)
console.log(`words with wrong counts: ${differences.length}`)
for (const difference of differences.slice(0, DIFFERENCES_SHOWN)) console.log(`  ${difference}`)
if (differences.length === 0 && abortedCount === 0) console.log('inconclusive: no fault aborted a transaction')
process.exit(differences.length === 0 && abortedCount > 0 ? 0 : 1)
