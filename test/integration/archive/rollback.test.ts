/** Clusters that start from older disks, or with a recovered quorum, and find a newer archive. */
import { describe, expect, it } from 'vitest'
import type { RestoreClusterOptions } from '../../../client/index.ts'
import { MemoryRaftStore } from '../../../controller/quorum/memory-raft-store.ts'
import { recoverQuorum } from '../../../controller/quorum/recover-quorum.ts'
import { readQuorum } from '../../../controller/quorum/stored-quorum.ts'
import { readTree, writeTree } from '../../damage/tree.ts'
import { numbers } from '../cluster-support.ts'
import { type Deployment, eventually, OPEN_NODE, TOPOLOGIES } from '../topologies.ts'
import { commitAt, read } from '../transactions/reader-support.ts'
import { Bucket, produce, TIERED, untilArchived, untilTiered } from './archive-support.ts'

const TOPICS = { plain: {}, tiered: TIERED, table: { 'cleanup.policy': 'compact' } }
const NAMES = Object.keys(TOPICS)
const OLD = numbers(2)
const LATER = numbers(7).slice(2)

/** With `archive.kept=0`, the nodes delete at once whatever they take for obsolete. */
const optionsOf = (bucket: Bucket) => bucket.options({ keptMs: 0 }, { failover: true, settings: { audit: 'off' } })

const write = ({ tm }: Deployment, value: string) => Promise.all(NAMES.map((name) => produce(tm, name, [{ key: value, value }])))

async function archive(cluster: Deployment, values: readonly string[]): Promise<void> {
  for (const value of values) {
    await write(cluster, value)
    await untilArchived(cluster)
  }
}

/** Copies the disks of all nodes. The returned function puts the copies back while the nodes are down. */
async function takeSnapshot(cluster: Deployment): Promise<() => Promise<void>> {
  const reverts: (() => Promise<void>)[] = []
  await cluster.restart(async () => {
    for (const node of cluster.nodes) {
      const [tree, quorum] = [await readTree(node.files, '/tidemark'), await node.quorum.load()]
      reverts.push(async () => {
        await node.files.removeTree('/tidemark')
        await writeTree(node.files, '/tidemark', tree)
        node.quorum = new MemoryRaftStore(quorum)
      })
    }
  })
  return async () => {
    await Promise.all(reverts.map((revert) => revert()))
  }
}

/** Archives `OLD` before a snapshot, and `LATER` after it. */
async function prepare(deploy: typeof OPEN_NODE.deploy) {
  const bucket = new Bucket()
  const cluster = await deploy(optionsOf(bucket))
  for (const [name, configs] of Object.entries(TOPICS)) await cluster.createTopic(name, { partitions: 1, configs })
  await archive(cluster, OLD)
  await untilTiered(cluster, 'tiered')
  const revert = await takeSnapshot(cluster)
  await archive(cluster, LATER)
  const rollBack = async (whileDown?: () => unknown): Promise<void> => {
    await Promise.all([cluster.tm.close(), cluster.admin.close()])
    await cluster.restart(() => revert().then(whileDown))
    cluster.admin = await cluster.connect()
    cluster.tm = cluster.admin
  }
  return { bucket, cluster, rollBack }
}

/** Waits as `archive status --wait` does, after which the producers may start. */
async function untilContinued(cluster: Deployment): Promise<void> {
  await untilArchived(cluster)
  const { topics } = await cluster.tm.admin.archive.status({ topics: NAMES })
  expect(topics.map(({ partitions }) => partitions[0]?.endOffset)).toEqual([7n, 7n, 7n])
}

/** Waits for enough passes of the purge to mark a topic and to delete it. */
async function untilPurged({ requests }: Bucket): Promise<void> {
  const from = requests.length
  await expect.poll(() => requests.slice(from).filter(({ key }) => key.endsWith('/deleted/')).length).toBeGreaterThan(3)
}

async function warnsOfDivergence(cluster: Deployment): Promise<boolean> {
  const healths = cluster.nodes.map((node) => fetch(cluster.url('/healthz', node), { headers: { ...cluster.user?.headers } }))
  return (await Promise.all(healths.map(async (response) => (await response).text()))).join().includes('ARCHIVE_DIVERGED')
}

async function recover(bucket: Bucket, lost: Deployment, options: RestoreClusterOptions = {}) {
  await Promise.all(lost.nodes.map((node) => node.stop()))
  const { tm } = await OPEN_NODE.deploy(optionsOf(bucket))
  return { tm, warnings: (await tm.admin.archive.restoreCluster({ replicas: 1, ...options })).warnings }
}

/** The contents of the topics that the archive keeps under other ids. */
async function keptRecords({ tm }: Deployment, name: string): Promise<string[][]> {
  const kept = (await tm.admin.archive.list()).topics.filter((topic) => topic.name === name && topic.deleted)
  for (const [at, { topicId }] of kept.entries()) await tm.admin.archive.restoreTopic(name, { topicId, as: `${name}-kept-${at}` })
  return await Promise.all(kept.map((_, at) => read(tm, `${name}-kept-${at}`)))
}

describe.each(TOPOLOGIES)('$name, started from disk snapshots', ({ deploy }) => {
  it('continue the newer archive, and keep a topic that they do not know', async () => {
    const { bucket, cluster, rollBack } = await prepare(deploy)
    await cluster.createTopic('unknown', { partitions: 1 })
    await produce(cluster.tm, 'unknown', ['only'])
    await untilArchived(cluster)
    let release = (): void => {}
    await rollBack(() => (release = bucket.hold('list')))
    await read(cluster.tm, 'plain')
    const progress = async () => (await cluster.tm.admin.archive.status({ topics: ['plain'] })).topics[0]?.partitions[0]?.progress
    await expect.poll(progress).toMatchObject({ loading: true })
    release()
    await untilContinued(cluster)
    await archive(cluster, ['7'])
    for (const name of NAMES) expect(await read(cluster.tm, name)).toEqual(numbers(8))
    await untilPurged(bucket)
    const { clusterId } = await cluster.tm.admin.describeCluster()
    const { tm, warnings } = await recover(bucket, cluster)
    for (const name of NAMES) expect(await read(tm, name)).toEqual(numbers(8))
    await tm.admin.archive.restoreTopic('unknown', { cluster: clusterId, replicas: 1 })
    expect(await read(tm, 'unknown')).toEqual(['only'])
    expect(warnings).toEqual([expect.stringContaining('topic unknown is not in the restore point'), expect.stringContaining('rolled back')])
  })

  it('keep both histories if offsets were used again, and warn until the older one is released', async () => {
    const { bucket, cluster, rollBack } = await prepare(deploy)
    await rollBack(() => bucket.stop())
    await write(cluster, 'new')
    bucket.resume()
    await untilArchived(cluster)
    await untilPurged(bucket)
    await expect.poll(() => warnsOfDivergence(cluster)).toBe(true)
    for (const name of NAMES) {
      expect(await read(cluster.tm, name)).toEqual([...OLD, 'new'])
      expect(await keptRecords(cluster, name)).toEqual([name === 'table' ? [...OLD, ...LATER] : LATER])
    }
    for (const key of await bucket.keys('/diverged/')) await bucket.change(key, () => undefined)
    await expect.poll(() => warnsOfDivergence(cluster)).toBe(false)
    await eventually(async () => expect((await cluster.tm.admin.archive.list()).topics.filter(({ deleted }) => deleted)).toEqual([]))
    await untilArchived(cluster)
    const { tm, warnings } = await recover(bucket, cluster)
    for (const name of NAMES) expect(await read(tm, name)).toEqual([...OLD, 'new'])
    expect(warnings).toEqual([])
  })
})

it('a longer log does not replace the records of the lost history, even after a second rollback', async () => {
  const { bucket, cluster, rollBack } = await prepare(OPEN_NODE.deploy)
  const second = 'abcdef'.split('')
  for (const values of [second, ['third']]) {
    await rollBack(() => bucket.stop())
    for (const value of values) await write(cluster, value)
    bucket.resume()
    await untilArchived(cluster)
  }
  await untilPurged(bucket)
  expect(new Set(await keptRecords(cluster, 'tiered'))).toEqual(new Set([LATER, second]))
  expect(await read(cluster.tm, 'tiered')).toEqual([...OLD, 'third'])
})

it('a record that arrives while the leader continues the archive is kept, and is restored despite later epochs in the archive', async () => {
  const { bucket, cluster, rollBack } = await prepare(OPEN_NODE.deploy)
  for (let left = 3; left > 0; left--) await cluster.restart()
  await archive(cluster, ['7'])
  const written = Promise.withResolvers<void>()
  let heldCount = 0
  await rollBack(() => {
    bucket.before = (operation, key) => operation === 'put' && key.includes('/manifests/') && ++heldCount && written.promise
  })
  await expect.poll(() => heldCount).toBe(NAMES.length)
  await write(cluster, 'new')
  written.resolve()
  await untilArchived(cluster)
  expect(await keptRecords(cluster, 'plain')).toEqual([[...LATER, '7']])
  const { tm } = await recover(bucket, cluster)
  for (const name of NAMES) expect(await read(tm, name)).toEqual([...OLD, 'new'])
})

it('a group keeps its older offset, because the later one would skip new records', async () => {
  const bucket = new Bucket()
  const cluster = await OPEN_NODE.deploy(optionsOf(bucket))
  await cluster.createTopic('orders', { partitions: 1 })
  const consumeAll = async (values: readonly string[]): Promise<string[]> => {
    await using tm = await cluster.connect()
    await produce(tm, 'orders', values)
    await untilArchived(cluster)
    await using group = tm.consumer('orders', { group: 'billing', start: 'earliest' })
    const seen: string[] = []
    for await (const { value } of group) if (seen.push(String(value)) > 0 && seen.at(-1) === values.at(-1)) break
    return seen
  }
  await consumeAll(OLD)
  const revert = await takeSnapshot(cluster)
  await consumeAll(LATER)
  await untilArchived(cluster)
  await cluster.restart(() => revert().then(() => bucket.stop()))
  cluster.admin = await cluster.connect()
  await produce(cluster.admin, 'orders', 'abcdef'.split(''))
  bucket.resume()
  const kept = async () => (await cluster.admin.admin.archive.list()).topics.flatMap(({ name, deleted }) => (deleted ? [name] : []))
  await expect.poll(kept).toEqual(['__consumer_offsets', 'orders'])
  expect((await consumeAll(['g'])).slice(-7)).toEqual('abcdefg'.split(''))
})

it.each(['disk snapshot', 'quorum recovery'])('after a %s, the later metadata is kept and can be restored', async (cause) => {
  const { bucket, cluster, rollBack } = await prepare(OPEN_NODE.deploy)
  await cluster.createTopic('unknown', { partitions: 1 })
  await produce(cluster.tm, 'unknown', ['only'])
  await cluster.tm.admin.alterConfigs('plain', { set: { 'segment.ms': '1234567' } })
  await untilArchived(cluster)
  await rollBack(async () => {
    const state = await cluster.entry.quorum.load()
    const quorum = readQuorum(state) ?? expect.unreachable()
    if (cause === 'quorum recovery') await recoverQuorum(cluster.entry.quorum, state, quorum, quorum.voters[0] ?? expect.unreachable())
  })
  await untilContinued(cluster)
  expect(await read(cluster.tm, 'tiered')).toEqual([...OLD, ...LATER])
  await untilPurged(bucket)
  await cluster.entry.stop()
  const [kept = 'no snapshot'] = (await bucket.keys('/diverged/')).filter((key) => key.endsWith('.snapshot'))
  for (const key of await bucket.keys('/metadata/')) await bucket.change(key, () => undefined)
  await bucket.store.copy(bucket.store, kept, kept.replace('diverged', 'metadata'), new AbortController().signal)
  const { tm } = await recover(bucket, cluster, { latest: true })
  expect(await tm.admin.describeConfigs('plain')).toContainEqual(expect.objectContaining({ value: '1234567' }))
  expect(await read(tm, 'unknown')).toEqual(['only'])
})

it('a restore point from before a rollback has the later records and group offsets', async () => {
  const bucket = new Bucket()
  const cluster = await OPEN_NODE.deploy(bucket.options())
  await cluster.createTopic('orders', { partitions: 1 })
  await produce(cluster.tm, 'orders', OLD)
  const revert = await takeSnapshot(cluster)
  await produce(cluster.tm, 'orders', LATER)
  await commitAt(cluster.tm, 'billing', 'orders', 6)
  const { takenAt } = await cluster.tm.admin.archive.createPoint()
  await cluster.restart(() => revert().then(() => bucket.stop()))
  cluster.admin = await cluster.connect()
  await produce(cluster.admin, 'orders', ['new'])
  bucket.resume()
  await untilArchived(cluster)
  const { tm } = await recover(bucket, cluster, { until: takenAt })
  expect(await read(tm, 'orders')).toEqual([...OLD, ...LATER])
  expect(await tm.admin.groups.offsets('billing')).toMatchObject([{ offset: 6n }])
})

it('restarts and deleted topics are not mistaken for a rollback', async () => {
  const { bucket, cluster } = await prepare(OPEN_NODE.deploy)
  bucket.stop()
  await cluster.tm.admin.deleteTopic('plain')
  await cluster.createTopic('plain')
  await cluster.restart(() => bucket.resume())
  await untilPurged(bucket)
  expect(await bucket.keys('/diverged/')).toEqual([])
})
