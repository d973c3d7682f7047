/** A rolling upgrade of three secured nodes from the previous release, under load. The nodes are real processes. */
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { getCACertificates, setDefaultCACertificates } from 'node:tls'
import { pathToFileURL } from 'node:url'
import { expect, it } from 'vitest'
import { type AuthOptions, connect, type Tidemark } from '../../client/index.ts'
import { FEATURE_LEVEL } from '../../controller/metadata/feature-levels.ts'
import { ClusterProcess } from '../support/cluster-process.ts'
import type { NodeProcess } from '../support/node-process.ts'
import { ROOT, usePlace, valuesIn } from '../faults/support.ts'
import { authority, certificate } from '../integration/tls-support.ts'
import { ADMIN, APP, writeSecrets } from './features.ts'
import { extractVersion } from './history.ts'
import { outOfSync } from './stored-nodes.ts'
import { ABORTED, TOPIC, UpgradeLoad } from './upgrade-load.ts'
import { startReceiver, type WebhookReceiver } from './webhook-receiver.ts'

// Lets `fetch` verify the nodes.
setDefaultCACertificates([...getCACertificates('default'), authority.cert])

const place = usePlace()

/**
 * `clusterLevel` is the feature level that the load raises the old cluster to. With a much shorter `intervalMs`, the clients and nodes
 * together saturate two cores.
 */
const LOADS = [
  { clusterLevel: 1, intervalMs: 150 },
  { clusterLevel: 8, intervalMs: 1000 },
] as const

/** The topics that receive each record exactly once, from a route or a consumer of the same name. */
const COPIES = ['route', 'old-copier', 'new-copier']

type Connect = (auth: AuthOptions) => Promise<Tidemark>

interface Upgrade {
  readonly cluster: ClusterProcess
  readonly root: Tidemark
  /** The client libraries of both versions. */
  readonly libraries: { readonly old: Connect; readonly new: Connect }
  readonly receiver: WebhookReceiver
  readonly load: UpgradeLoad
}

async function startCluster(directory: string, sources: string, hasAllFeatures: boolean): Promise<ClusterProcess> {
  const { adminPasswordFile, clusterSecretFile } = await writeSecrets(directory)
  const { cert, key } = certificate()
  for (const [name, text] of Object.entries({ 'node.pem': cert, 'node.key': key, 'ca.pem': authority.cert }))
    await writeFile(join(directory, name), text, { mode: 0o600 })
  const cluster = await ClusterProcess.prepare(directory, ['127.0.0.1', '127.0.0.1', '127.0.0.1'], {
    TIDEMARK_TLS_CERT: join(directory, 'node.pem'),
    TIDEMARK_TLS_KEY: join(directory, 'node.key'),
    TIDEMARK_TLS_CA: join(directory, 'ca.pem'),
    TIDEMARK_AUTH_MODE: 'required',
    TIDEMARK_AUTH_ADMIN_PASSWORD_FILE: adminPasswordFile,
    TIDEMARK_AUTH_CLUSTER_SECRET_FILE: clusterSecretFile,
    TIDEMARK_PUSH_ALLOW: '127.0.0.1',
    TIDEMARK_GROUPS_OFFSETS_PARTITIONS: '3',
    TIDEMARK_QUEUES_STATE_PARTITIONS: '3',
    ...(hasAllFeatures && {
      TIDEMARK_TRANSACTIONS_STATE_PARTITIONS: '3',
      TIDEMARK_ARCHIVE_URL: pathToFileURL(join(directory, 'archive')).href,
      TIDEMARK_ARCHIVE_EVERY: '3s',
    }),
  })
  place.after(() => cluster.stop('SIGKILL'))
  for (const node of cluster.nodes) {
    node.sources = sources
    node.scheme = 'https'
  }
  await Promise.all(cluster.nodes.map((node) => node.start()))
  return cluster
}

function connectWith(library: typeof connect, { addresses }: ClusterProcess): Connect {
  return async (auth) => {
    const tm = await library(addresses, { tls: { ca: authority.cert }, auth })
    place.after(() => tm.close())
    return tm
  }
}

/** Creates a user with a password, a token and all permissions on topics and groups. Returns the token once every node accepts it. */
async function createUser({ root: { admin }, cluster }: Upgrade, user: string): Promise<string> {
  await admin.users.setPassword(user, APP.password)
  await admin.rules.add([
    { user, operation: 'all', topic: '*' },
    { user, operation: 'all', group: '*' },
  ])
  const token = await admin.users.createToken(user, 'test')
  await expect.poll(() => statusesFor(cluster, token)).toEqual([200, 200, 200])
  return token
}

function statusesFor({ addresses }: ClusterProcess, token: string): Promise<number[]> {
  const request = { method: 'POST', headers: { authorization: `Bearer ${token}`, 'content-type': 'application/json' }, body: '{}' }
  return Promise.all(
    addresses.map(async (address) => (await fetch(`https://${address}/tidemark.v1.Cluster/DescribeCluster`, request)).status),
  )
}

async function startLoad(upgrade: Upgrade): Promise<void> {
  const { cluster, root, libraries, receiver, load } = upgrade
  await root.admin.createTopic(TOPIC, { partitions: 3, replicas: 3 })
  const token = await createUser(upgrade, APP.user)
  const [old, current, withToken] = await Promise.all([libraries.old(APP), libraries.new(APP), libraries.new({ token })])
  await old.admin.push.create('webhook', { topic: TOPIC, url: receiver.url, start: 'earliest', backoff: '100ms' })
  load.addProducer('old producer', old)
  load.addProducer('new producer', current)
  load.addProducer('delaying producer', withToken, { delay: '100ms' })
  load.addConsumer('old-consumer', old)
  load.addConsumer('new-consumer', withToken)
  load.addWorker('old-worker', old)
  load.addWorker('new-worker', current)
  const basic = `Basic ${Buffer.from(`${APP.user}:${APP.password}`).toString('base64')}`
  for (const [index, address] of cluster.addresses.entries()) {
    const target = { name: `node-${index + 1}`, address, authorization: `Bearer ${token}` }
    load.addHttpWriter(target)
    load.addHttpReader({ ...target, authorization: basic })
    load.addHttpWorker(target)
  }
}

/** Adds a route, transactions and job results. Resolves once the old nodes have archived records, so that the new ones continue their archive. */
async function startFeatureLoad({ root, libraries, load }: Upgrade): Promise<void> {
  const [old, current] = await Promise.all([libraries.old(APP), libraries.new(APP)])
  for (const topic of COPIES) {
    await root.admin.createTopic(topic, { partitions: 1, replicas: 3 })
    load.addConsumer(`${topic}-consumer`, current, topic)
  }
  await old.admin.routes.create('route', { from: TOPIC, to: 'route', start: 'earliest' })
  load.addTransactionalProducer('old transactional producer', old)
  load.addTransactionalProducer('new transactional producer', current)
  load.addCopier('old-copier', old)
  load.addCopier('new-copier', current)
  load.addCaller('caller', current, old)
  await expect.poll(async () => (await archiveOf(root)).map(({ sizeBytes }) => sizeBytes > 0)).toEqual([true, true, true])
}

/** Adds a job with a deduplication value on the old nodes. Returns a check that the upgraded nodes run it once. */
async function addDeduplicatedJob({ root, libraries }: Upgrade): Promise<() => Promise<void>> {
  await root.admin.createTopic('deduplicated', { partitions: 1, replicas: 3 })
  const open = async (connectAs: Connect) => (await connectAs(APP)).queue('deduplicated', { group: 'g', results: 'string' })
  const id = await (await open(libraries.old)).add('before', { dedupe: 'once' })
  return async () => {
    const queue = await open(libraries.new)
    const duplicate = await queue.add('after', { dedupe: 'once' })
    const done = new AbortController()
    const working = queue.work(({ value }) => String(value), { signal: done.signal })
    expect([await queue.result(id), await queue.result(duplicate)]).toEqual(['before', 'before'])
    done.abort()
    await working
  }
}

/** Frees a deduplication value on the old nodes, which needs level 8. Returns a check that the upgraded nodes accept the value again. */
async function freeDedupeValue({ root, libraries }: Upgrade): Promise<() => Promise<void>> {
  await root.admin.createTopic('freed', { partitions: 1, replicas: 3 })
  const open = async (connectAs: Connect) => (await connectAs(APP)).queue('freed', { group: 'g', results: 'string' })
  const old = await open(libraries.old)
  await old.cancel(await old.add('cancelled', { dedupe: 'once' }), { freeDedupe: true })
  return async () => {
    const queue = await open(libraries.new)
    const done = new AbortController()
    const working = queue.work(({ value }) => String(value), { signal: done.signal })
    expect(await queue.result(await queue.add('added again', { dedupe: 'once' }))).toBe('added again')
    done.abort()
    await working
  }
}

/** Creates a topic and writes keys with the old library. Returns a check that both libraries still choose the same partitions. */
async function placeKeys({ libraries }: Upgrade, topic: string): Promise<() => Promise<void>> {
  const records = Array.from({ length: 30 }, (_, at) => ({ key: `key-${at}`, value: '' }))
  const partitionsOf = async (tm: Tidemark) => (await tm.producer().send(topic, records)).map(({ partition }) => partition)
  const old = await libraries.old(ADMIN)
  await old.admin.createTopic(topic, { partitions: 3, replicas: 3 })
  const before = await partitionsOf(old)
  return async () => {
    for (const connectAs of Object.values(libraries)) expect(await partitionsOf(await connectAs(APP))).toEqual(before)
  }
}

async function archiveOf({ admin }: Tidemark) {
  return (await admin.archive.status({ topics: [TOPIC] })).topics.flatMap(({ partitions }) => partitions)
}

/** No reader has received an aborted record, and the copies and the archive have each committed record exactly once. */
async function expectExactCopies({ root, load }: Upgrade): Promise<void> {
  const stored = (await valuesIn(root, TOPIC)).toSorted()
  const uncommitted = root.consumer(TOPIC, { start: 'earliest', end: 'now', uncommitted: true })
  expect(await Array.fromAsync(uncommitted, ({ value }) => String(value))).toContain(ABORTED)
  expect([...load.received.values()].flat()).not.toContain(ABORTED)
  const { archive } = root.admin
  await expect
    .poll(async () => (await archiveOf(root)).filter(({ endOffset, progress }) => endOffset !== progress?.highWatermark))
    .toEqual([])
  expect(await archive.verify({ topics: [TOPIC] })).toMatchObject({ problems: [] })
  await archive.restoreTopic(TOPIC, { as: 'restored' })
  for (const topic of [...COPIES, 'restored']) expect((await valuesIn(root, topic)).toSorted(), topic).toEqual(stored)
}

/** Failed clients, and the readers that have not received all of `values`. */
function lagging({ load, receiver }: Upgrade, values: readonly string[]): string[] {
  const readers = [...load.received, ['webhook', receiver.requests.map(({ body }) => body)] as const]
  const behind = readers.filter(([, received]) => !new Set(received).isSupersetOf(new Set(values)))
  return [...load.failures, ...behind.map(([name]) => name)]
}

/** Waits until every writer has had more writes acknowledged, and every reader has received them. */
async function expectProgress(upgrade: Upgrade, stage: string): Promise<void> {
  const { written, failures } = upgrade.load
  const targets = [...written].map(([name, values]) => ({ name, values, count: values.length + 5 }))
  const stalled = (): string[] => [...failures, ...targets.filter(({ values, count }) => values.length < count).map(({ name }) => name)]
  await expect.poll(stalled, { message: `writers with ${stage}` }).toEqual([])
  const acknowledged = [...written.values()].flat()
  await expect.poll(() => lagging(upgrade, acknowledged), { message: `readers with ${stage}` }).toEqual([])
}

/** A user can be created, can authenticate with both libraries and read from every leader, and can be deleted. */
async function expectUserManagement(upgrade: Upgrade, user: string): Promise<void> {
  const token = await createUser(upgrade, user)
  for (const connectAs of Object.values(upgrade.libraries)) {
    const tm = await connectAs({ user, password: APP.password })
    expect(await tm.admin.offsets(TOPIC)).toHaveLength(3)
    await tm.close()
  }
  await upgrade.root.admin.users.delete(user)
  await expect.poll(() => statusesFor(upgrade.cluster, token)).toEqual([401, 401, 401])
}

/** An old node would ignore a deny for a network, so an upgraded one must refuse it. */
async function expectNetworkAclRefused({ address }: NodeProcess): Promise<void> {
  const deny = { principal: 'User:app', host: '10.0.0.0/8', operation: 'read', resourceType: 'topic', resourceName: TOPIC, denied: true }
  const authorization = `Basic ${Buffer.from(`${ADMIN.user}:${ADMIN.password}`).toString('base64')}`
  const request = {
    method: 'POST',
    headers: { authorization, 'content-type': 'application/json' },
    body: JSON.stringify({ rules: [deny] }),
  }
  expect(await (await fetch(`https://${address}/tidemark.v1.Access/AddRules`, request)).text()).toContain('until every node is upgraded')
}

/** The log has every acknowledged record and no duplicates, and every reader has received the whole log. */
async function expectNothingLost(upgrade: Upgrade): Promise<void> {
  const { load, root } = upgrade
  await load.stopWriters()
  const acknowledged = [...load.written.values()].flat()
  await expect.poll(() => lagging(upgrade, acknowledged)).toEqual([])
  const stored = await valuesIn(root, TOPIC)
  const distinct = new Set(stored)
  expect(acknowledged.filter((value) => !distinct.has(value))).toEqual([])
  expect(stored).toHaveLength(distinct.size)
  await expect.poll(() => lagging(upgrade, stored)).toEqual([])
  for (const [name, values] of load.received) if (name.startsWith('HTTP reader')) expect(values.toSorted(), name).toEqual(stored.toSorted())
}

it.for(LOADS)('upgrades three secured nodes of 0.4.0 at level $clusterLevel under load', { timeout: 600_000 }, async (from, context) => {
  const hasAllFeatures = from.clusterLevel === 8
  const directory = await place.directory()
  const previous = extractVersion(context, 'version-0.4.0')
  const oldLibrary: { connect: typeof connect } = await import(join(previous, 'client/index.ts'))
  const cluster = await startCluster(directory, previous, hasAllFeatures)
  const libraries = { old: connectWith(oldLibrary.connect, cluster), new: connectWith(connect, cluster) }
  using receiver = await startReceiver()
  const root = await libraries.new(ADMIN)
  const upgrade = { cluster, root, libraries, receiver, load: new UpgradeLoad(from.intervalMs) }
  try {
    await startLoad(upgrade)
    if (hasAllFeatures) await startFeatureLoad(upgrade)
    const expectJobRunsOnce = hasAllFeatures ? await addDeduplicatedJob(upgrade) : undefined
    const expectValueIsFree = hasAllFeatures ? await freeDedupeValue(upgrade) : undefined
    const expectSamePartitions = await placeKeys(upgrade, 'keyed-before')
    await expectProgress(upgrade, 'no upgraded node')

    // The active controller goes last, so the other nodes register with a controller of the old version.
    const { controllerId, featureLevel } = await root.admin.describeCluster()
    expect(featureLevel).toBe(from.clusterLevel)
    const order = [...cluster.nodes.slice(controllerId), ...cluster.nodes.slice(0, controllerId)]
    for (const [index, node] of order.entries()) {
      await node.stop()
      await root.admin.quotas.set({ user: `user-${index}` }, { produce: '100MiB' })
      node.sources = ROOT
      await node.start()
      await expect.poll(() => outOfSync(root)).toEqual([])
      await root.admin.cluster.electLeaders('all')
      await expectUserManagement(upgrade, `user-${index}`)
      if (index < order.length - 1) await expectNetworkAclRefused(node)
      await expectProgress(upgrade, `${index + 1} upgraded nodes`)
    }
    await expectNothingLost(upgrade)
    if (hasAllFeatures) await expectExactCopies(upgrade)
    await expectJobRunsOnce?.()
    await expectValueIsFree?.()
    await expectSamePartitions()
    await (await placeKeys(upgrade, 'keyed-after'))()
  } catch (error) {
    // This shows whether a worker is only behind, or its jobs are gone.
    console.error(JSON.stringify(await root.admin.queues.describe({ topic: TOPIC }).catch(String)))
    throw error
  } finally {
    await upgrade.load.stop()
  }
  const { featureLevel, nodes } = await root.admin.describeCluster()
  expect([featureLevel, ...nodes.map((node) => node.featureLevel)]).toEqual([8, FEATURE_LEVEL, FEATURE_LEVEL, FEATURE_LEVEL])
})
