/**
 * Follows docs/start/migrating-from-kafka.md from Apache Kafka to three nodes with TLS and authentication, and compares the two clusters.
 *
 *   node scripts/run.mjs test/kafka-clients/migrate.ts
 *
 * The commands and the MirrorMaker configuration are read from the page. One node is killed during the copy. Exits with status 1 if records,
 * settings or partitioning differ, or if a group skips a record; the logs are then kept. Requires Java, Maven and bash, and installs Kafka's
 * jars and kcat.
 */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import Table from 'cli-table3'
import { flagsOf } from '../../scripts/flags.ts'
import { kcat } from './clients.ts'
import { installed } from './install.ts'
import { compareRecords, compareResumption, compareSettings, latestPerKey } from './migrate/comparison.ts'
import { Environment, PASSWORDS } from './migrate/environment.ts'
import { type JavaClient, KAFKA, type Partitions } from './migrate/java-client.ts'
import { uncopiedPartitions, untranslatedGroups, waitFor } from './migrate/progress.ts'
import { DELETED, GROUPS, type Phase, type SourceGroup, TIMESTAMP_LIMIT, TOPICS } from './migrate/source-data.ts'

type Snapshot = ReadonlyMap<string, Partitions>

flagsOf({ options: {} })
const [installation] = await Promise.all([installed(KAFKA), installed(kcat)])
const directory = mkdtempSync(join(tmpdir(), 'tidemark-migrate-'))
const environment = new Environment(directory, installation)
for (const signal of ['SIGINT', 'SIGTERM'] as const) process.once(signal, () => process.exit(130))
process.once('exit', (status) => {
  environment.kill()
  if (status === 0) rmSync(directory, { recursive: true, force: true, maxRetries: 10 })
  else console.error(`Logs and data are in ${directory}`)
})

const topics = TOPICS.map(({ topic }) => ({ topic }))
/** The offsets of each group on Kafka, by partition. */
const committed = new Map<string, readonly number[]>()
const differences: string[] = []

const migrated = await migrate()
await compareTopics(migrated)
await compareGroups(migrated)
await comparePartitioning(migrated)
for (const difference of differences) console.log(difference)
console.log(differences.length === 0 ? `PASSED: no differences from Kafka ${KAFKA.version}` : `FAILED: ${differences.length} differences`)
process.exit(differences.length === 0 ? 0 : 1)

/** Performs the migration, and returns the records that Kafka held at the cut-over. */
async function migrate(): Promise<Snapshot> {
  log('Start Kafka and three nodes')
  await environment.start()
  const { source, cluster } = environment
  log('Write the history to Kafka')
  await source.execute(
    'create',
    TOPICS.map(({ topic, partitions, settings }) => ({ topic, partitions, settings })),
  )
  await produce('history')
  await source.execute('alter', [TIMESTAMP_LIMIT])
  await source.execute('deleteRecords', [DELETED])
  await commit(GROUPS)

  await follow('Carry over broker defaults')
  await follow('Create users and ACLs')
  log('Start MirrorMaker 2')
  const mirrorMaker = environment.startMirrorMaker('Start MirrorMaker 2')
  await using tm = await environment.connect()
  const history = await read(source)
  await waitFor(mirrorMaker, () => uncopiedPartitions(tm, history))

  log('Write more to Kafka, and kill a node during the copy')
  const { leader } = (await tm.admin.describeTopic('orders')).partitions[0] ?? {}
  const victim = cluster.nodes[(leader ?? 1) - 1]
  const killOnNextRecord = async (): Promise<void> => {
    const offset = (topic: string, partition: number): bigint => BigInt(history.get(topic)?.[partition]?.length ?? 0)
    await using consumer = tm.consumer('orders', { start: { offset } })
    await consumer[Symbol.asyncIterator]().next()
    await victim?.stop('SIGKILL')
  }
  await Promise.all([killOnNextRecord(), produce('live')])
  await commit(GROUPS.filter(({ isIdle }) => isIdle !== true))
  const final = await read(source)
  await waitFor(mirrorMaker, () => uncopiedPartitions(tm, final))
  await victim?.start()

  log('Wait for the group offsets')
  await waitFor(mirrorMaker, () => untranslatedGroups(tm, GROUPS))
  await follow('Check progress')
  await follow('Verify the copy')
  await mirrorMaker.stop()
  await follow('Cut over')
  return final
}

function log(step: string): void {
  console.error(`${(performance.now() / 1000).toFixed(0).padStart(4)} s  ${step}`)
}

async function follow(heading: string): Promise<void> {
  log(heading)
  console.error((await environment.follow(heading)).trimEnd().replaceAll(/^/gm, '          '))
}

async function produce(phase: Phase): Promise<void> {
  const writes = TOPICS.flatMap(({ topic, writes }) => writes(phase).map((write) => ({ topic, ...write })))
  await environment.source.execute('produce', writes)
}

async function commit(groups: readonly SourceGroup[]): Promise<void> {
  const offsets = await environment.source.execute('commit', groups)
  for (const [index, { group }] of groups.entries()) committed.set(group, offsets[index] ?? [])
}

async function read(client: JavaClient): Promise<Snapshot> {
  const results = await client.execute('read', topics)
  return new Map(
    TOPICS.map(({ topic, settings }, index) => {
      const partitions = results[index] ?? []
      return [topic, settings['cleanup.policy'] === 'compact' ? latestPerKey(partitions) : partitions]
    }),
  )
}

function newTable(...head: string[]): Table.Table {
  return new Table({ head, style: { head: [], border: [], compact: true } })
}

/** Adds the differences found for `subject` to the report, and returns the text for its cell in the result table. */
function verdict(subject: string, found: readonly string[]): string {
  differences.push(...found.map((difference) => `${subject}: ${difference}`))
  return found.length === 0 ? 'equal' : 'DIFFERENT'
}

async function compareTopics(onKafka: Snapshot): Promise<void> {
  const { source, target, page } = environment
  const onTidemark = await read(target)
  const [sourceSettings, targetSettings] = await Promise.all([source.execute('settings', topics), target.execute('settings', topics)])
  const table = newTable('topic', 'covers', 'count', 'records', 'settings')
  for (const [index, { topic, purpose }] of TOPICS.entries()) {
    const expected = onKafka.get(topic) ?? []
    const records = compareRecords(expected, onTidemark.get(topic) ?? [])
    const settings = compareSettings(sourceSettings[index] ?? {}, targetSettings[index] ?? {}, page.differingDefaults())
    table.push([topic, purpose, expected.flat().length, verdict(topic, records), verdict(topic, settings)])
  }
  console.log(table.toString())
}

async function compareGroups(onKafka: Snapshot): Promise<void> {
  const received = await environment.target.execute('resume', GROUPS)
  const table = newTable('group', 'topic', 'unconsumed on Kafka', 'skipped', 'redelivered')
  for (const [index, { group, topic, lag }] of GROUPS.entries()) {
    const result = compareResumption(onKafka.get(topic) ?? [], committed.get(group) ?? [], received[index] ?? [])
    if (result.skipped > 0) differences.push(`group ${group}: skipped ${result.skipped} records`)
    if (lag === 0 && result.redelivered > 0)
      differences.push(`group ${group}: had no lag, but received ${result.redelivered} records again`)
    table.push([group, topic, result.unconsumed, result.skipped, result.redelivered])
  }
  console.log(table.toString())
}

/**
 * Checks that tidemark's library sends every key of `orders` to the same partition as on Kafka. It connects as the migration guide's
 * application user.
 */
async function comparePartitioning(onKafka: Snapshot): Promise<void> {
  await using tm = await environment.connect({ user: 'app', password: PASSWORDS.app })
  const expected = new Map(onKafka.get('orders')?.flatMap((records, partition) => records.map(({ key }) => [key ?? '', partition])))
  const moved: string[] = []
  for (const [encoded, partition] of expected) {
    const key = Buffer.from(encoded, 'base64')
    const sent = await tm.producer().send('orders', { key, value: 'after the cut-over' })
    if (sent.partition !== partition) moved.push(`${key.toString()} is in partition ${partition} on Kafka, ${sent.partition} on tidemark`)
  }
  console.log(`Partitions of ${expected.size} keys produced with tidemark's library: ${verdict('orders', moved)}`)
}
