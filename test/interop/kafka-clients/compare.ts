/**
 * Differential test: sends the same requests to Apache Kafka and to a node, in every API version that the node supports, and compares the
 * responses.
 *
 *     node scripts/run.mjs test/interop/kafka-clients/compare.ts [--only SCENE] [--all] [--libraries DIR]
 *
 * Both servers start empty on 127.0.0.1. Exits with status 1 if a difference is not listed in `compare/explained.ts`. Requires Java, and
 * installs Kafka's jars with Maven if they are missing. `--keep FILE` saves Kafka's responses, and `--kept FILE` compares with saved
 * responses, without Java.
 */
import { execFileSync } from 'node:child_process'
import { existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { prepareKafka, QUICK } from '../../support/apache-kafka.ts'
import { flagsOf, knownOf } from '../../../scripts/flags.ts'
import { freePort, NodeProcess } from '../../support/node-process.ts'
import { CommandProcess, type StartedProcess } from '../../support/started-process.ts'
import { alteringConfigs, changingConfigs, creating, deleting, describingConfigs, growing, logDirs, moving } from './compare/admin.ts'
import { cluster, coordinators, frames, metadata } from './compare/cluster.ts'
import { epochs, fetch, idempotence, listOffsets, produce, producerIds, restarting } from './compare/data.ts'
import { comparable, type Difference, differencesOf } from './compare/differences.ts'
import { EXPLAINED, explanationOf } from './compare/explained.ts'
import { committing, groupAdmin, joining, leaving, living, offsets, syncing } from './compare/groups.ts'
import { type Exchange, Side } from './compare/side.ts'
import { transactions } from './compare/transactions.ts'

const SCENES: Readonly<Record<string, (side: Side) => Promise<void>>> = {
  cluster,
  metadata,
  coordinators,
  frames,
  produce,
  idempotence,
  restarting,
  producerIds,
  fetch,
  listOffsets,
  epochs,
  creating,
  deleting,
  describingConfigs,
  alteringConfigs,
  changingConfigs,
  growing,
  moving,
  logDirs,
  joining,
  syncing,
  living,
  leaving,
  committing,
  offsets,
  groupAdmin,
  transactions,
}

const PEERS = join(import.meta.dirname, '../../../scripts/bench/peers')

const { values } = flagsOf({
  options: {
    only: { type: 'string', multiple: true, default: [] },
    libraries: { type: 'string', default: join(PEERS, 'kafka') },
    all: { type: 'boolean', default: false },
    keep: { type: 'string' },
    kept: { type: 'string' },
  },
})

/** Settings for the Kafka broker: no initial rebalance delay, and internal topics with one partition and one replica. */
const KAFKA_SETTINGS = [
  'group.initial.rebalance.delay.ms=0',
  'offsets.topic.num.partitions=1',
  'transaction.state.log.num.partitions=1',
  'transaction.state.log.replication.factor=1',
  'transaction.state.log.min.isr=1',
  'share.coordinator.state.topic.num.partitions=1',
  'share.coordinator.state.topic.replication.factor=1',
  'share.coordinator.state.topic.min.isr=1',
]
const NODE_SETTINGS = {
  TIDEMARK_GROUPS_JOIN_DELAY: '0ms',
  TIDEMARK_GROUPS_OFFSETS_PARTITIONS: '1',
  TIDEMARK_TRANSACTIONS_STATE_PARTITIONS: '1',
  TIDEMARK_AUTO_CREATE_TOPICS: 'true',
}

/** The running servers, which are killed when this process exits. */
const servers: StartedProcess[] = []

/** A server's requests and responses, keyed by the name of the test scenario in `SCENES`. */
type Answers = Readonly<Record<string, readonly Exchange[]>>

async function answersOfKafka(directory: string): Promise<Answers> {
  if (values.kept !== undefined) return JSON.parse(readFileSync(values.kept, 'utf8')) as Answers
  if (!existsSync(values.libraries))
    execFileSync('mvn', ['-q', '-f', join(PEERS, 'pom.xml'), 'dependency:copy-dependencies', `-DoutputDirectory=${values.libraries}`])
  const { port, command } = await prepareKafka(values.libraries, directory, { java: QUICK, settings: KAFKA_SETTINGS })
  return answersOf('Kafka', new CommandProcess(command), port, values.keep)
}

async function answersOfNode(directory: string): Promise<Answers> {
  const node = new NodeProcess(await freePort(), directory, [], NODE_SETTINGS)
  return answersOf('the node', node, node.port)
}

/** Runs the selected scenarios against a server, stops the server, and returns its responses. */
async function answersOf(who: string, server: CommandProcess | NodeProcess, port: number, file?: string): Promise<Answers> {
  servers.push(server)
  const side = new Side(port, async () => {
    await server.stop()
    server.launch()
  })
  const answers: Record<string, readonly Exchange[]> = {}
  try {
    server.launch()
    const ended = server.ended().then(() => {
      throw new Error(`${who} ended before it was ready: ${server.stderr}`)
    })
    await Promise.race([side.untilReady(), ended])
    for (const name of names) {
      side.exchanges.length = 0
      await SCENES[name]?.(side).catch(({ stack }: Error) => {
        console.log(`scene ${name} was aborted on ${who}: ${stack}`)
        process.exitCode = 1
      })
      answers[name] = comparable(side)
      if (file !== undefined) writeFileSync(file, JSON.stringify(answers))
    }
    return answers
  } finally {
    side.close()
    await server.stop('SIGKILL')
  }
}

function print(difference: Difference): void {
  const { api, versions, what, field, kafka, ours } = difference
  const reason = explanationOf(difference)?.reason
  const [first, last] = [Math.min(...versions), Math.max(...versions)]
  console.log(`${api} ${first === last ? first : `${first}-${last}`}, ${what}: ${field || 'the answer'}`)
  console.log(`    Kafka ${kafka}\n    ours  ${ours}${reason === undefined ? '' : `\n    ${reason}`}`)
}

const names = values.only.length > 0 ? knownOf('scene', values.only, Object.keys(SCENES)) : Object.keys(SCENES)
for (const signal of ['SIGINT', 'SIGTERM'] as const) process.once(signal, () => process.exit(130))
const directory = mkdtempSync(join(tmpdir(), 'tidemark-compare-'))
process.once('exit', () => {
  for (const server of servers) if (server.isRunning) process.kill(server.pid, 'SIGKILL')
  // Retry, because the killed servers may still be creating files.
  rmSync(directory, { recursive: true, force: true, maxRetries: 10 })
})
for (const name of ['kafka', 'node']) mkdirSync(join(directory, name))

const [kafka, ours] = await Promise.all([answersOfKafka(join(directory, 'kafka')), answersOfNode(join(directory, 'node'))])
const differences = names.flatMap((name) => differencesOf(kafka[name] ?? [], ours[name] ?? []))
const unexplained = differences.filter((one) => explanationOf(one) === undefined)
for (const one of values.all ? differences : unexplained) print(one)
const unused = values.only.length > 0 ? [] : EXPLAINED.filter((one) => !differences.some((found) => explanationOf(found) === one))
for (const { api, reason } of unused) console.log(`unused row in explained.ts, ${String(api ?? 'any API')}: ${reason}`)
const count = names.reduce((sum, name) => sum + (ours[name]?.length ?? 0), 0)
console.log(`${count} requests, ${differences.length - unexplained.length} explained and ${unexplained.length} unexplained differences`)
if (unexplained.length + unused.length > 0) process.exitCode = 1
