/** The last step of a run with `--all-features`: verifies the archive, kills the cluster, and restores its newest point into an empty node. */
import { createHash, type Hash } from 'node:crypto'
import { join } from 'node:path'
import { connect, type Tidemark } from '../../../client/index.ts'
import { freePort, NodeProcess } from '../../support/node-process.ts'
import type { S3Server } from '../../support/s3-server.ts'
import type { Happened } from '../history.ts'
import { LATEST_TOPIC, PASSING_PREFIX, RECENT_TOPIC } from '../topics.ts'
import { until, withRetries, type World } from '../world.ts'
import { recordFinal } from './drain.ts'
import { archiveSettings } from './store.ts'
import { LEDGER_TOPIC, TABLE_TOPIC } from './topics.ts'

const COMPACTED_TOPICS = new Set([LATEST_TOPIC, TABLE_TOPIC, `${LEDGER_TOPIC}.state`])

/** The archived end offset of each partition, by topic. */
type Ends = ReadonlyMap<string, readonly bigint[]>

interface Digest {
  readonly records: number
  readonly text: string
}

/** All clients must have stopped. Never rejects. */
export async function verifyAndRestore(world: World, store: S3Server, patienceMs: number): Promise<void> {
  let ends: Ends | undefined
  let originals: ReadonlyMap<string, Digest> | undefined
  const verify = async (): Promise<Happened[]> => {
    const archived = await waitUntilArchived(world.admin, patienceMs)
    originals = await withRetries(() => digestsOf(world.admin, archived, world.groups), patienceMs)
    await withRetries(() => world.admin.admin.archive.createPoint(), patienceMs)
    ends = archived
    const { verifiedBytes, problems } = await withRetries(() => world.admin.admin.archive.verify(), patienceMs)
    return [{ op: 'verified', bytes: verifiedBytes, problems: problems.map((one) => `${one.topic}-${one.partition}: ${one.message}`) }]
  }
  const restore = async (): Promise<Happened[]> => {
    if (ends === undefined || originals === undefined) return []
    await world.cluster.stop('SIGKILL')
    const restored = await restoreDigests(world, store, ends, patienceMs)
    return Array.from(originals, ([subject, { records, text }]) => ({
      op: 'restored',
      subject,
      records,
      original: text,
      restored: restored.get(subject)?.text ?? 'nothing',
    }))
  }
  await recordFinal(world, 'archive', verify, 'verify')
  await recordFinal(world, 'archive', restore, 'restore')
}

/**
 * Waits until the metadata and all existing records are archived. Returns the ends of the topics to compare. These exclude the topic with
 * size-based retention, because the two clusters may delete different segments of it.
 */
async function waitUntilArchived({ admin }: Tidemark, patienceMs: number): Promise<Ends> {
  const startedMs = Date.now()
  const targets = new Map<string, bigint>()
  let pending = ['the status']
  let ends: Ends = new Map()
  const isArchived = async (): Promise<boolean> => {
    const { topics, metadata } = await admin.archive.status()
    pending = topics.flatMap(({ name, enabled, partitions }) =>
      partitions.flatMap(({ partition, endOffset, progress }) => {
        const id = `${name}-${partition}`
        if (progress?.loading === false && !targets.has(id)) targets.set(id, progress.highWatermark)
        const isDone = !enabled || name.startsWith(PASSING_PREFIX) || endOffset >= (targets.get(id) ?? Number.POSITIVE_INFINITY)
        return isDone ? [] : [`${id} (at ${endOffset} of ${targets.get(id)}, ${progress?.error?.message ?? 'no error'})`]
      }),
    )
    if (metadata?.pending !== false && (metadata?.archivedAt?.getTime() ?? 0) < startedMs) pending.push('the metadata')
    const compared = topics.filter(({ name }) => name.startsWith('chaos') && !name.startsWith(PASSING_PREFIX) && name !== RECENT_TOPIC)
    ends = new Map(compared.map(({ name, partitions }) => [name, partitions.map(({ endOffset }) => endOffset)]))
    return pending.length === 0
  }
  if (!(await until(isArchived, patienceMs))) throw new Error(`not archived: ${pending.join(', ')}`)
  return ends
}

async function restoreDigests(world: World, store: S3Server, ends: Ends, patienceMs: number): Promise<Map<string, Digest>> {
  const settings = { ...archiveSettings(store), TIDEMARK_LIMITS_ARCHIVE_CACHE: '64MiB', TIDEMARK_LOG_FORMAT: 'json' }
  const node = new NodeProcess(await freePort(), join(world.directory, 'nodes', 'restored'), [], settings)
  node.logPath = join(world.directory, 'logs', 'restored.log')
  process.on('exit', () => node.signal('SIGKILL'))
  try {
    await node.start()
    await using tm = await connect(node.address)
    const { asOf } = await tm.admin.archive.restoreCluster({ replicas: 1 })
    if (asOf === undefined) throw new Error('the restore has found no restore point')
    return await withRetries(() => digestsOf(tm, ends, world.groups), patienceMs)
  } finally {
    await node.stop('SIGKILL')
  }
}

async function digestsOf(tm: Tidemark, ends: Ends, groups: readonly string[]): Promise<Map<string, Digest>> {
  const digests = new Map<string, Digest>()
  for (const [topic, own] of ends) digests.set(`topic ${topic}`, await digestOf(tm, topic, own))
  for (const group of groups) {
    const offsets = (await tm.admin.groups.offsets(group)).map(({ topic, partition, offset }) => `${topic}-${partition}@${offset}`)
    digests.set(`group ${group}`, { records: 0, text: offsets.sort().join(' ') })
  }
  return digests
}

/** Hashes the committed records below `ends`. For a compacted topic, hashes only the latest value of each key that has no tombstone. */
async function digestOf(tm: Tidemark, topic: string, ends: readonly bigint[]): Promise<Digest> {
  const partitions: { readonly hash: Hash; records: number }[] = ends.map(() => ({ hash: createHash('sha256'), records: 0 }))
  const add = (partition: number, text: string): void => {
    const own = partitions[partition] as (typeof partitions)[number]
    own.hash.update(text)
    own.records++
  }
  const latest = COMPACTED_TOPICS.has(topic) ? new Map<string, readonly [number, string]>() : undefined
  for await (const message of tm.consumer(topic, { start: 'earliest', end: 'now' })) {
    const { partition, offset, key, value } = message
    if (offset >= (ends[partition] ?? 0n)) continue
    const id = `${partition} ${key?.toString('hex')}`
    latest?.delete(id)
    if (latest === undefined) add(partition, JSON.stringify(message))
    else if (value !== null) latest.set(id, [partition, JSON.stringify(message)])
  }
  for (const [partition, text] of latest?.values() ?? []) add(partition, text)
  return {
    records: partitions.reduce((sum, { records }) => sum + records, 0),
    text: partitions.map(({ hash, records }) => `${records} records (${hash.digest('hex').slice(0, 12)})`).join(', '),
  }
}
