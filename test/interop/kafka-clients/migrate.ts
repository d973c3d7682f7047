/**
 * Follows docs/start/migrating-from-kafka.md from three Apache Kafka brokers to three nodes, both with TLS, SCRAM and ACLs.
 *
 *   node scripts/run.mjs test/interop/kafka-clients/migrate.ts [--kafka 3.9.1] [--quick]
 *
 * The commands are read from the page. Each broker and each node is killed once during the copy. Kafka's Java client then compares records,
 * offsets, settings and groups, and two applications move to tidemark. `--quick` runs one broker, and kills it and one node. `--kafka` is
 * the version of the brokers, 3.9 or later. On a failure, the program exits with status 1 and keeps the data and the logs. It requires a
 * JDK, Maven, PostgreSQL and bash.
 */
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import Table from 'cli-table3'
import { flagsOf, refuse } from '../../../scripts/flags.ts'
import { POSTGRES_MISSING, startPostgres } from '../../support/postgres-server.ts'
import { SqlConsumer, WordCount } from './migrate/applications.ts'
import { compareGroup, compareRecords, compareSettings } from './migrate/comparison.ts'
import { Environment, PASSWORDS } from './migrate/environment.ts'
import { type JavaClient, NEWEST_KAFKA } from './migrate/java-client.ts'
import { eventually, log } from './migrate/progress.ts'
import { DELETED, GROUPS, LATER_SETTINGS, type Phase, payment, type SourceGroup, TOPICS } from './migrate/source-data.ts'

/** The name in the migration guide. */
const MIRROR = 'prod'
const TIMEOUT_MS = 1_200_000

const { values: flags } = flagsOf({
  options: { kafka: { type: 'string', default: NEWEST_KAFKA }, quick: { type: 'boolean', default: false } },
})
const postgres = (await startPostgres()) ?? refuse(POSTGRES_MISSING)
const environment = new Environment(mkdtempSync(join(tmpdir(), 'tidemark-migrate-')))
for (const signal of ['SIGINT', 'SIGTERM'] as const) process.once(signal, () => process.exit(130))
process.once('exit', (status) => {
  environment.kill()
  if (status === 0) rmSync(environment.directory, { recursive: true, force: true, maxRetries: 10 })
  else console.error(`Logs and data are in ${environment.directory}`)
})
setTimeout(() => assert.fail('the migration has timed out'), TIMEOUT_MS)

log(`Start Kafka ${flags.kafka} and three nodes`)
await environment.startKafka(flags.kafka, flags.quick ? 1 : 3)
await environment.startTidemark()
const { source, target } = environment
const { admin } = await eventually(() => environment.connect('admin'))
const [wordCount, sqlConsumer] = [new WordCount(environment), new SqlConsumer(environment, postgres.url)]
/** The offsets of each group on Kafka, by partition. */
const committed = new Map<SourceGroup, readonly number[]>()

await writeHistory()
await createMirror()
for (const index of environment.brokers.keys()) await killDuringCopy(index)
await runApplicationsOnKafka()
await checkOpenTransaction()
await cutOver()
await compareClusters()
await runApplicationsOnTidemark()
await comparePartitioning()
await follow('Delete the mirror')
await postgres.close()
log(`PASSED: no differences from Kafka ${flags.kafka}`)
process.exit(0)

async function writeHistory(): Promise<void> {
  log('Write the history to Kafka')
  for (const resource of ['topic', 'group', 'transactional_id']) await source('grant', { user: 'app', resource, operation: 'all' })
  for (const topic of TOPICS) await source('create', topic)
  await wordCount.createTopics()
  await produce('history')
  await untilCompacted(source, 'customers', 210)
  await untilCompacted(source, 'balances', 201)
  for (const change of LATER_SETTINGS) await source('alter', change)
  for (const deletion of DELETED) await source('deleteRecords', deletion)
  await commit(GROUPS)
}

async function createMirror(): Promise<void> {
  environment.write('admin.properties', environment.credentials('admin'))
  environment.write('kafka.properties', environment.credentials('mirror'))
  environment.write('app.password', PASSWORDS.app)
  for (const heading of ['Check the source', 'Start the mirror', 'Create users']) await follow(heading)
  await untilCopied()
}

/** Kills a node and a broker as soon as a new record has been copied. Writing continues meanwhile. */
async function killDuringCopy(index: number): Promise<void> {
  log(`Write to Kafka, and kill broker ${index + 1} and node ${index + 1}`)
  const [broker, node] = [environment.brokers[index], environment.cluster.nodes[index]]
  const ends = (await source('read', { topic: 'orders', isolation: 'read_committed' })).map((records) => (records.at(-1)?.offset ?? 0) + 1)
  const kill = async (): Promise<void> => {
    await using tm = await environment.connect('admin')
    await using consumer = tm.consumer('orders', { start: { offset: (_, partition) => BigInt(ends[partition] ?? 0) } })
    await consumer[Symbol.asyncIterator]().next()
    await Promise.all([broker?.stop('SIGKILL'), node?.stop('SIGKILL')])
    broker?.launch()
  }
  await Promise.all([kill(), produce('live')])
  await node?.start()
  await untilCopied()
}

async function runApplicationsOnKafka(): Promise<void> {
  log('Run the applications on Kafka')
  await wordCount.start('kafka')
  await wordCount.writeInput(source)
  await sqlConsumer.runOnKafka()
  await wordCount.checkOutput(source)
  await untilCopied('-repartition')
  // Streams purges its repartition topic while the mirror is behind.
  await eventually(() => admin.mirrors.pause(MIRROR))
  await wordCount.writeInput(source)
  await wordCount.checkOutput(source)
  await wordCount.stop()
  await eventually(() => admin.mirrors.resume(MIRROR))
  // The application must read this backlog from the copy.
  await wordCount.writeInput(source)
}

async function checkOpenTransaction(): Promise<void> {
  log('Copy an open transaction and a deletion')
  await source('produce', payment('open'))
  // A killed broker can forget its log start offsets, so the earlier deletions are repeated.
  for (const deletion of [...DELETED, { topic: 'orders', before: 120 }]) await source('deleteRecords', deletion)
  for (const topic of TOPICS.filter((one) => ['orders', 'payments'].includes(one.topic)))
    await eventually(() => compareRecords(environment, topic))
  const refusal = await eventually(() =>
    admin.mirrors.promote(MIRROR).then(
      () => 'the mirror was promoted',
      (error: Error) => (error.message.includes('open transaction') ? undefined : Promise.reject(error)),
    ),
  )
  assert.equal(refusal, undefined)
  await source('produce', payment('commit'))
}

async function cutOver(): Promise<void> {
  await untilCopied()
  await untilCompacted(target, 'customers', 210)
  await commit(GROUPS.filter(({ isIdle }) => isIdle !== true))
  await follow('Verify the copy')
  await follow('Cut over')
}

async function compareClusters(): Promise<void> {
  log('Compare the clusters')
  const table = new Table({
    head: ['topic', 'covers', 'read_committed', 'read_uncommitted'],
    style: { head: [], border: [], compact: true },
  })
  for (const topic of TOPICS) {
    table.push([topic.topic, topic.purpose, ...(await compareRecords(environment, topic))])
    await compareSettings(environment, topic)
  }
  console.log(`Equal records at equal offsets:\n${table.toString()}`)
  for (const [group, offsets] of committed)
    log(`Group ${group.group} received its ${await compareGroup(environment, group, offsets)} unconsumed records`)
}

async function runApplicationsOnTidemark(): Promise<void> {
  log('Run the applications on tidemark')
  await wordCount.start('tidemark')
  await wordCount.writeInput(environment.client('tidemark', 'app'))
  await sqlConsumer.runOnTidemark()
  await wordCount.checkOutput(target)
  await wordCount.stop()
  // A duplicate could have followed the expected output.
  await wordCount.checkOutput(target)
  wordCount.checkStateKept()
}

/** Checks that tidemark's library sends every key of `orders` to the same partition as Kafka's client. */
async function comparePartitioning(): Promise<void> {
  await using tm = await environment.connect('app')
  const [producer, onKafka] = [tm.producer(), await source('read', { topic: 'orders', isolation: 'read_committed' })]
  const expected = new Map(onKafka.flatMap((records, partition) => records.map(({ key }) => [atob(key ?? ''), partition])))
  const sent = await Promise.all([...expected.keys()].map((key) => producer.send('orders', { key, value: 'after the cut-over' })))
  assert.deepEqual(
    sent.map(({ partition }) => partition),
    [...expected.values()],
  )
}

/** Retries, because users and ACLs reach some brokers late, and a promotion is refused after a leader change. */
async function follow(heading: string): Promise<void> {
  log(heading)
  console.log((await eventually(() => environment.follow(heading), 1)).trimEnd().replaceAll(/^/gm, '          '))
}

async function produce(phase: Phase): Promise<void> {
  for (const { topic, writes } of TOPICS) for (const write of writes(phase)) await source('produce', { topic, ...write })
}

async function commit(groups: readonly SourceGroup[]): Promise<void> {
  for (const group of groups) committed.set(group, await source('commit', group))
}

function untilCompacted(client: JavaClient, topic: string, recordsMax: number): Promise<void> {
  return eventually(async () => {
    const { length } = (await client('read', { topic, isolation: 'read_committed' })).flat()
    assert.ok(length <= recordsMax, `${topic} is not compacted yet, and has ${length} records`)
  })
}

/** Waits until the mirror includes a topic with the suffix, and has neither lag nor errors. */
function untilCopied(suffix = 'orders'): Promise<void> {
  return eventually(async () => {
    const { partitions } = await admin.mirrors.describe(MIRROR)
    assert.ok(
      partitions.some((one) => one.topic.endsWith(suffix)),
      `the mirror has no topic *${suffix}`,
    )
    assert.deepEqual(
      partitions.filter(({ lag, error }) => lag !== 0 || error !== undefined),
      [],
    )
  })
}
