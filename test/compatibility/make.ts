/**
 * Makes the fixtures of a released format: `node scripts/run.mjs test/compatibility/make.ts <checkout of the release> <directory>`.
 *
 * The nodes and the client are those of the checkout; only how they are started is today's. One node is killed, three are stopped in order: both ways
 * leave files behind that later versions have to open.
 */
import { execFileSync } from 'node:child_process'
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join, resolve } from 'node:path'
import type { AuthOptions, connect as Connect, Tidemark } from '../../client/index.ts'
import { ClusterProcess } from '../support/cluster-process.ts'
import { freePort, NodeProcess } from '../support/node-process.ts'
import { type Contents, readContents } from './contents.ts'
import { ADMIN, type FeatureContents, fillFeatures, writeSecrets } from './features.ts'
import { surfaceOf } from './surface.ts'

const [checkout, target] = process.argv.slice(2).map((path) => resolve(path))
if (checkout === undefined || target === undefined) throw new Error('give the checkout of a release and the directory of its fixtures')
const { connect }: { connect: typeof Connect } = await import(join(checkout, 'client/index.ts'))

const CODECS = ['none', 'gzip', 'zstd', 'lz4', 'snappy'] as const
/** Segments of the smallest size, so that few records fill several. */
const SMALL_SEGMENTS = { 'segment.bytes': '64KiB', 'file.delete.delay.ms': '0ms' }
/** Does not compress well: it has to fill segments. */
const filler = (seed: number): string =>
  Array.from({ length: 1500 }, (_, at) => String.fromCharCode(33 + ((seed * 7919 + at * at * 31 + at * seed) % 90))).join('')

async function fill(tm: Tidemark, compacted: () => Promise<number>): Promise<void> {
  await tm.admin.createTopic('codecs', { partitions: CODECS.length })
  for (const [partition, compression] of CODECS.entries()) {
    const producer = tm.producer({ compression, linger: '20ms' })
    const records = Array.from({ length: 20 }, (_, at) => ({
      partition,
      key: at % 5 === 0 ? null : `key-${at}`,
      value: at % 7 === 0 ? null : `${compression} ${at} äöü ${'again '.repeat(20)}`,
      headers: at % 3 === 0 ? { trace: `${at}`, nothing: null, bytes: Buffer.from([0, 255, at]) } : {},
    }))
    await producer.send('codecs', records)
    await producer.send('codecs', { partition, value: Buffer.from([0, 1, 2, 253, 254, 255]) })
  }
  for (const partitioner of ['murmur3', 'murmur2']) {
    await tm.admin.createTopic(`keys-${partitioner}`, { partitions: 7, configs: { partitioner } })
    await tm.producer().send(
      `keys-${partitioner}`,
      Array.from({ length: 30 }, (_, at) => ({ key: `customer-${at}`, value: `${at}` })),
    )
  }
  await tm.admin.createTopic('trimmed', { partitions: 1, configs: SMALL_SEGMENTS })
  for (let at = 0; at < 100; at++) await tm.producer().send('trimmed', { value: at < 95 ? filler(at) : `${at}` })
  await tm.admin.deleteRecords('trimmed', 0, 95n)
  await tm.admin.createTopic('unsynced', { partitions: 1, configs: { durability: 'replicated' } })
  await tm.producer().send('unsynced', { key: 'a', value: 'in the page cache' })
  await fillCompacted(tm, compacted)
  await commitOffsets(tm)
}

/** Rounds of the same keys, the first of them deleted in the end, until the node has compacted the log. */
async function fillCompacted(tm: Tidemark, compacted: () => Promise<number>): Promise<void> {
  await tm.admin.createTopic('compacted', {
    partitions: 1,
    configs: { 'cleanup.policy': 'compact', 'min.cleanable.dirty.ratio': '0.01', ...SMALL_SEGMENTS },
  })
  for (let round = 0; round < 12; round++)
    for (let key = 0; key < 10; key++)
      await tm.producer().send('compacted', { key: `${key}`, value: round < 11 ? filler(round + key) : `${round}` })
  await tm.producer().send('compacted', { key: '0', value: null })
  while ((await compacted()) === 0) await new Promise((done) => setTimeout(done, 100))
  // What is under way when the count rises is over when it stands still.
  for (let before = -1, now = 0; now !== before; [before, now] = [now, await compacted()])
    await new Promise((done) => setTimeout(done, 1500))
}

async function commitOffsets(tm: Tidemark): Promise<void> {
  let left = 12
  const consumer = tm.consumer('keys-murmur3', { group: 'readers', start: 'earliest' })
  for await (const message of consumer) {
    await message.commit({ metadata: `read ${String(message.key)}` })
    if (--left === 0) break
  }
  await consumer.close()
  await tm.admin.groups.resetOffsets('moved', { offsets: [{ topic: 'codecs', partition: 1, offset: 7n }] })
}

/** The data directories, and beside them what the release read from them. */
function keep(name: string, directory: string, contents: Contents | FeatureContents): void {
  writeFileSync(join(directory, 'contents.json'), JSON.stringify({ storedAtMs: Date.now(), contents }))
  execFileSync('tar', ['--owner=0', '--group=0', '--sort=name', '-czf', join(target as string, `${name}.tar.gz`), '-C', directory, '.'])
}

/** What programs name, and the contract on the wire, to call and to compare with. */
async function keepSurface(): Promise<void> {
  writeFileSync(join(target as string, 'surface.json'), `${JSON.stringify(await surfaceOf(checkout as string), null, 2)}\n`)
  const buf = join(dirname(dirname(import.meta.dirname)), 'node_modules/.bin/buf')
  execFileSync(buf, [
    'build',
    join(checkout as string, 'protocol/proto'),
    '--exclude-source-info',
    '-o',
    join(target as string, 'contract.binpb'),
  ])
}

/** Stores the state of the features in `features.ts`. A single node is killed, and a cluster is stopped cleanly. */
async function keepFeatures(name: string, nodeCount: number): Promise<void> {
  const { adminPasswordFile, clusterSecretFile } = await writeSecrets(work)
  const cluster = await ClusterProcess.prepare(join(work, name), Array(nodeCount).fill('127.0.0.1'), {
    TIDEMARK_AUTH_MODE: 'required',
    TIDEMARK_AUTH_ADMIN_PASSWORD_FILE: adminPasswordFile,
    TIDEMARK_AUTH_CLUSTER_SECRET_FILE: clusterSecretFile,
    TIDEMARK_PUSH_ALLOW: '127.0.0.1',
  })
  const clients: Tidemark[] = []
  const connectAs = async (auth: AuthOptions): Promise<Tidemark> => {
    const tm = await connect(cluster.addresses, { auth })
    clients.push(tm)
    return tm
  }
  try {
    for (const node of cluster.nodes) node.sources = checkout as string
    await Promise.all(cluster.nodes.map((node) => node.start()))
    const contents = await fillFeatures(await connectAs(ADMIN), connectAs, cluster.addresses[0] as string)
    await Promise.all(clients.map((tm) => tm.close()))
    await cluster.stop(nodeCount === 1 ? 'SIGKILL' : 'SIGTERM')
    keep(name, join(work, name), contents)
  } finally {
    await cluster.stop('SIGKILL')
  }
}

/** Stores the data of each feature in the checkout's own `fixtures/`. */
function keepFormats(): void {
  const args = ['scripts/run.mjs', 'vitest', 'run', 'test/compatibility/fixtures.test.ts']
  execFileSync(process.execPath, args, { cwd: checkout, stdio: 'inherit', env: { ...process.env, WRITE_FIXTURES: target } })
}

const work = mkdtempSync(join(tmpdir(), 'tidemark-fixture-'))
mkdirSync(target, { recursive: true })
const settings = { TIDEMARK_COMPACTION_CHECK: '1s' }
try {
  await keepSurface()
  keepFormats()
  await keepFeatures('features-one-node', 1)
  await keepFeatures('features-three-nodes', 3)
  const one = new NodeProcess(await freePort(), join(work, 'one/node-1'), [], settings)
  one.sources = checkout
  await one.start()
  const alone = await connect(one.address)
  await fill(alone, () => one.metric('tidemark_compaction_removed_records_total'))
  const contents = await readContents(alone)
  await one.stop('SIGKILL')
  keep('one-node', join(work, 'one'), contents)
  await alone.close()

  const cluster = await ClusterProcess.prepare(join(work, 'three'), ['127.0.0.1', '127.0.0.1', '127.0.0.1'], settings)
  for (const node of cluster.nodes) node.sources = checkout
  await Promise.all(cluster.nodes.map((node) => node.start()))
  const tm = await connect(cluster.addresses)
  const removed = async (): Promise<number> => {
    const counts = await Promise.all(cluster.nodes.map((node) => node.metric('tidemark_compaction_removed_records_total')))
    return counts.some((count) => count === 0) ? 0 : counts.reduce((sum, count) => sum + count)
  }
  await fill(tm, removed)
  const replicated = await readContents(tm)
  await tm.close()
  await cluster.stop()
  keep('three-nodes', join(work, 'three'), replicated)
} finally {
  rmSync(work, { recursive: true, force: true })
}
