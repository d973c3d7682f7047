/** Finding and aborting transactions: the admin API, the CLI, metrics and the health warning. */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { beforeAll, describe, expect, it, onTestFinished } from 'vitest'
import { BLOCKED_WARNING_MS } from '../../../broker/transactions/monitoring.ts'
import { AUDIT_TOPIC, TRANSACTION_STATE_TOPIC } from '../../../protocol/naming/internal-topics.ts'
import { NO_CONTEXTS, runCli } from '../../cli/support.ts'
import type { TestNode } from '../cluster-support.ts'
import { authority } from '../tls-support.ts'
import { type Deployment, OPEN_NODE, SECURED_CLUSTER, TOPOLOGIES, type User } from '../topologies.ts'
import { allowTransactions, CODE, RawProducer } from './kafka-support.ts'
import { committedValues, RawTransaction } from './support.ts'

interface Response {
  readonly transactions: readonly { readonly partition: number; readonly producerId: string }[]
  readonly nextPageToken: string
  readonly message: string
}

/** Calls a method of `TransactionAdmin` over HTTP. */
async function call(cluster: Deployment, method: string, request: object): Promise<Response> {
  const init = { method: 'POST', headers: { 'content-type': 'application/json' }, body: JSON.stringify(request) }
  return (await (await cluster.fetch(`/tidemark.v1.TransactionAdmin/${method}`, init)).json()) as Response
}

/** Opens a transaction with one record in each of the partitions. */
async function openIn(cluster: Deployment, topic: string, partitions: readonly number[], user?: User): Promise<RawTransaction> {
  const transaction = await RawTransaction.begin(cluster, { user })
  onTestFinished(() => transaction.crash())
  for (const partition of partitions) await transaction.send(topic, ['pending'], partition)
  return transaction
}

async function textOf(cluster: Deployment, path: string, node: TestNode): Promise<string> {
  return (await fetch(cluster.url(path, node), { headers: { ...cluster.user?.headers } })).text()
}

/** The sum of a series over all nodes. */
async function metric(cluster: Deployment, series: string): Promise<number> {
  const texts = await Promise.all(cluster.nodes.map((node) => textOf(cluster, '/metrics', node)))
  const lines = texts.flatMap((text) => text.split('\n')).filter((line) => line.startsWith(`${series} `))
  return lines.reduce((sum, line) => sum + Number(line.slice(series.length)), 0)
}

function cliOf(cluster: Deployment): (command: string) => ReturnType<typeof runCli> {
  const directory = mkdtempSync(join(tmpdir(), 'tidemark-transactions-'))
  onTestFinished(() => rmSync(directory, { recursive: true, force: true }))
  const ca = join(directory, 'ca.pem')
  writeFileSync(ca, authority.cert)
  const security = cluster.user && { TIDEMARK_TLS_CA: ca, TIDEMARK_TOKEN: cluster.user.token }
  return (command) => runCli(command.split(' '), { env: { ...NO_CONTEXTS, TIDEMARK_BOOTSTRAP: cluster.entry.address, ...security } })
}

describe.each(TOPOLOGIES)('$name', ({ deploy, isSecured }) => {
  const owner = isSecured ? 'User:app' : 'User:ANONYMOUS'
  let cluster: Deployment
  beforeAll(async () => {
    cluster = await deploy({ shared: true, settings: { audit: 'on' } })
    return () => cluster.close()
  })

  it('aborts a transaction that has only just written, and unblocks its consumers', async () => {
    const { tm } = cluster
    await cluster.createTopic('orders', { partitions: 2 })
    await tm.producer().send('orders', { partition: 0, value: 'before' })
    const transaction = await openIn(cluster, 'orders', [0, 1])
    const { producerId } = transaction
    const id = `__tidemark-${producerId}`
    await tm.producer().send('orders', { partition: 0, value: 'behind' })
    const openPartitions = [
      { topic: 'orders', partition: 0, firstOffset: 1n, lastStableOffset: 1n, highWatermark: 3n },
      { topic: 'orders', partition: 1, firstOffset: 0n, lastStableOffset: 0n, highWatermark: 1n },
    ]
    const open = { id, producerId, epoch: 0, owner, state: 'open', ageMs: expect.any(Number), openPartitions }
    const { transactions: admin } = tm.admin
    expect(await admin.list({ topic: 'orders' })).toMatchObject({ transactions: [open], unavailable: [] })
    expect((await admin.list()).transactions.filter((one) => one.id === id)).toMatchObject([open])
    expect(await admin.describe({ producerId })).toMatchObject(open)

    expect(await admin.abort(id, { epoch: 7 })).toMatchObject({ aborted: false })
    expect(await admin.abort(id)).toMatchObject({ aborted: true })
    await expect.poll(async () => (await admin.describe(id)).state).toBe('aborted')
    expect(await admin.describe(id)).toMatchObject({
      epoch: 1,
      ageMs: undefined,
      lastOutcome: 'aborted',
      lastCause: 'operator',
      participants: [{ topic: 'orders', partitions: [0, 1] }],
      openPartitions: [],
    })
    expect(await committedValues(tm, 'orders')).toEqual(['before', 'behind'])
    await expect(transaction.commit()).rejects.toMatchObject({ code: 'TRANSACTION_ABORTED', message: expect.stringContaining('operator') })
    await expect.poll(async () => (await committedValues(cluster.admin, AUDIT_TOPIC)).filter((event) => event.includes(id))).toHaveLength(1)
    // A retry gets the same response, and an abort of the idle producer leaves it usable.
    expect(await admin.abort({ producerId }, { epoch: 0 })).toEqual({ aborted: true, state: 'aborted' })
    expect(await admin.abort({ producerId })).toEqual({ aborted: false, state: 'aborted' })
    expect(await admin.describe(id)).toMatchObject({ epoch: 1 })
    expect((await admin.list()).transactions.map((one) => one.id)).not.toContain(id)
    expect((await admin.list({ all: true })).transactions.map((one) => one.id)).toContain(id)
  })

  it("aborts a Kafka producer's transaction by its transactional id, and fences the producer", async () => {
    const { transactions: admin } = cluster.tm.admin
    await cluster.createTopic('invoices', { partitions: 1 })
    await allowTransactions(cluster)
    const producer = await RawProducer.start(cluster, 'billing-1')
    expect(await admin.abort('billing-1')).toEqual({ aborted: false, state: 'empty' })
    await producer.write('invoices', 'pending')
    await producer.stage('billing', 'invoices', 0)
    expect(await admin.describe('billing-1')).toMatchObject({
      owner: undefined,
      state: 'open',
      timeoutMs: 600_000,
      participants: [{ topic: 'invoices', partitions: [0] }, { group: 'billing' }],
      openPartitions: [{ topic: 'invoices', firstOffset: 0n }],
    })
    expect(await admin.abort('billing-1')).toMatchObject({ aborted: true })
    expect(await producer.end('commit')).toBe(CODE.fenced)
    await expect.poll(() => admin.list({ topic: 'invoices' })).toEqual({ transactions: [], unavailable: [] })
  })

  it('pages through both listings without skipping or repeating a row', async () => {
    await cluster.createTopic('paged', { partitions: 4 })
    const opened: RawTransaction[] = []
    for (let count = 0; count < 5; count++) opened.push(await openIn(cluster, 'paged', [0, 1, 2, 3]))
    const producerIds = opened.map(({ producerId }) => String(producerId))
    const pagesOf = async (method: string, request: object): Promise<Response['transactions'][]> => {
      const pages = [await call(cluster, method, request)]
      for (let pageToken = pages[0]?.nextPageToken; pageToken; pageToken = pages.at(-1)?.nextPageToken)
        pages.push(await call(cluster, method, { ...request, pageToken }))
      return pages.map(({ transactions }) => transactions)
    }
    const open = await pagesOf('ListOpenTransactions', { topics: [{ topic: 'paged' }], limit: 3 })
    expect(open.map(({ length }) => length)).toEqual([3, 3, 3, 3, 3, 3, 2])
    expect(open.flat()).toMatchObject([0, 1, 2, 3].flatMap((partition) => producerIds.map((producerId) => ({ partition, producerId }))))
    const producers = await pagesOf('ListTransactions', { producerIds, limit: 2 })
    expect(producers.map(({ length }) => length)).toEqual([2, 2, 1])
    expect(producers.flat().map(({ producerId }) => producerId)).toEqual(producerIds.toSorted())
    await opened[0]?.commit()
    await expect
      .poll(async () => (await call(cluster, 'ListTransactions', { producerIds, states: ['committed'] })).transactions)
      .toMatchObject([{ producerId: producerIds[0], lastOutcome: 'committed', lastCause: 'client', participantCount: 4 }])
    await Promise.all(opened.slice(1).map((transaction) => transaction.abort()))
  })

  it('rejects invalid requests with the cause', async () => {
    await cluster.createTopic('checked', { partitions: 1 })
    await RawTransaction.begin(cluster)
    const cases: readonly (readonly [string, object, RegExp])[] = [
      ['ListTransactions', { limit: 10_001 }, /INVALID_REQUEST: limit is 10001/],
      ['ListTransactions', { states: ['Ongoing'] }, /INVALID_REQUEST: unknown state "Ongoing", expected one of empty, open/],
      ['ListTransactions', { producerIds: Array.from({ length: 10_001 }, (_, at) => at) }, /LIMIT_EXCEEDED: 10001 producer ids/],
      ['ListOpenTransactions', { topics: [{ topic: 'absent' }] }, /UNKNOWN_TOPIC/],
      ['ListOpenTransactions', { topics: [{ topic: 'checked', partitions: [-1] }] }, /UNKNOWN_PARTITION/],
      ['AbortTransaction', {}, /INVALID_REQUEST: specify either/],
      ['AbortTransaction', { transactionalId: 'a', producerId: 1 }, /INVALID_REQUEST: specify either/],
      ['AbortTransaction', { transactionalId: 'a', epoch: -1 }, /INVALID_REQUEST: the epoch is -1/],
      ['AbortTransaction', { transactionalId: 'absent' }, /TRANSACTIONAL_ID_NOT_FOUND.*"absent"/],
      ['AbortTransaction', { producerId: 987_654 }, /TRANSACTIONAL_ID_NOT_FOUND.*987654/],
    ]
    for (const [method, request, error] of cases) expect.soft((await call(cluster, method, request)).message).toMatch(error)
    await expect(cluster.tm.admin.transactions.describe({ producerId: -1 })).rejects.toMatchObject({ code: 'USAGE' })
  })

  it('reports blocked partitions and outcomes in the metrics', async () => {
    await cluster.createTopic('measured', { partitions: 1 })
    const counters = ['tidemark_transactions_committed_total', 'tidemark_transactions_aborted_total{cause="operator"}']
    const [committed = 0, aborted = 0] = await Promise.all(counters.map((series) => metric(cluster, series)))
    const labels = '{topic="measured",partition="0"}'
    const transaction = await openIn(cluster, 'measured', [0])
    await transaction.heartbeat()
    await cluster.tm.producer().send('measured', { value: 'behind' })
    expect(await metric(cluster, `tidemark_partition_stable_offset_lag${labels}`)).toBe(2)
    expect(await metric(cluster, `tidemark_partition_oldest_transaction_seconds${labels}`)).toBeGreaterThan(0)
    expect(await metric(cluster, 'tidemark_transactions_open')).toBeGreaterThanOrEqual(1)
    await transaction.commit()
    await transaction.send('measured', ['pending'])
    await cluster.tm.admin.transactions.abort({ producerId: transaction.producerId })
    expect(await Promise.all(counters.map((series) => metric(cluster, series)))).toEqual([committed + 1, aborted + 1])
    await expect.poll(() => metric(cluster, `tidemark_partition_stable_offset_lag${labels}`)).toBe(0)
  })

  it.runIf(isSecured)('shows a user its own transactions, and others only with a permission', async () => {
    for (const topic of ['own', 'foreign']) await cluster.createTopic(topic, { partitions: 1 })
    const writer = await cluster.createUser('writer', [{ operation: 'write', topic: 'own' }])
    const [own, foreign] = [await openIn(cluster, 'own', [0], writer), await openIn(cluster, 'foreign', [0])]
    await foreign.send('own', ['pending'])
    const { transactions: admin } = (await cluster.connect({ auth: { token: writer.token } })).admin
    expect((await admin.list()).transactions.toSorted((a, b) => a.state.localeCompare(b.state))).toMatchObject([
      { producerId: own.producerId, state: 'open', owner: 'User:writer' },
      { producerId: foreign.producerId, state: 'unknown', id: undefined, owner: undefined, openPartitions: [{ topic: 'own' }] },
    ])
    await expect(admin.describe({ producerId: foreign.producerId })).rejects.toMatchObject({ code: 'TRANSACTIONAL_ID_NOT_FOUND' })
    await expect(admin.list({ topic: 'foreign' })).rejects.toMatchObject({ code: 'TOPIC_AUTHORIZATION_FAILED' })
    await expect(admin.abort({ producerId: own.producerId })).rejects.toMatchObject({ code: 'CLUSTER_AUTHORIZATION_FAILED' })
    await Promise.all([own.commit(), foreign.commit()])
    await cluster.admin.admin.rules.add([{ user: 'writer', operation: 'describe', transactionalId: '__tidemark-*' }])
    await cluster.untilInSync()
    expect(await admin.describe({ producerId: foreign.producerId })).toMatchObject({ owner, participants: [{ topic: 'own' }] })
  })

  it.runIf(isSecured)('finds and aborts the transaction from the command line', async () => {
    const cli = cliOf(cluster)
    await cluster.createTopic('stuck', { partitions: 2 })
    const { producerId } = await openIn(cluster, 'stuck', [1])
    const id = `__tidemark-${producerId}`
    const [offsets, list, described, completed] = await Promise.all(
      ['offsets stuck', 'transaction list --topic stuck -o json', `transaction describe ${id}`, 'complete -- transaction abort'].map(cli),
    )
    expect(offsets?.stdout).toMatch(
      new RegExp(`last stable offset +blocked by +blocked for\n0 .* 0 +- +-\n1 .* 0 +${id} \\(User:app\\) +\\d`),
    )
    expect(JSON.parse(list?.stdout ?? '')).toMatchObject([{ id, owner, state: 'open', openPartitions: [{ partition: 1, firstOffset: 0 }] }])
    expect(described?.stdout).toMatch(/\nstate +open\n[^]*\ntopic +partition +first offset.*\nstuck +1 +0 +0 +1 /)
    expect(completed?.stdout).toContain(`${id}\n`)
    expect(await cli(`transaction abort --producer-id ${producerId} --yes`)).toMatchObject({
      code: 0,
      stderr: expect.stringContaining(`aborted the transaction of ${id} (User:app)\n`),
    })
    const failures = [`transaction abort ${id} --yes`, 'transaction describe absent', `transaction abort ${id}`]
    expect((await Promise.all(failures.map(cli))).map(({ code }) => code)).toEqual([4, 3, 2])
  })
})

it('leaves a cluster without transactions unchanged, and warns about a long block once they are used', async () => {
  const cluster = await OPEN_NODE.deploy({ limits: { groupMetricsMax: 1 } })
  const { entry } = cluster
  const { admin } = cluster.tm
  await cluster.createTopic('orders', { partitions: 2 })
  expect(await admin.transactions.list({ all: true })).toEqual({ transactions: [], unavailable: [] })
  await expect(admin.transactions.abort('absent', { epoch: 0 })).rejects.toMatchObject({ code: 'TRANSACTIONAL_ID_NOT_FOUND' })
  expect((await admin.listTopics()).map(({ name }) => name)).toEqual(['orders'])
  expect(await textOf(cluster, '/metrics', entry)).toMatch(/^tidemark_transactional_producers(\{.*\})? 0$/m)

  await (await openIn(cluster, 'orders', [0])).commit()
  const { producerId } = await openIn(cluster, 'orders', [1])
  expect(JSON.parse(await textOf(cluster, '/healthz', entry))).toMatchObject({ warnings: [] })
  entry.aheadMs = BLOCKED_WARNING_MS + 1000
  const message = expect.stringContaining(`producer ${producerId} has blocked consumers of orders-1 at offset 0 for 2 minutes`)
  await expect
    .poll(async () => JSON.parse(await textOf(cluster, '/healthz', entry)))
    .toMatchObject({ status: 'healthy', warnings: [{ code: 'TRANSACTION_BLOCKING', message }] })
  // The limit keeps the series of the partition that has been blocked longest.
  expect(await metric(cluster, 'tidemark_transaction_partitions_unnamed')).toBe(1)
  expect(await metric(cluster, 'tidemark_partition_stable_offset_lag{topic="orders",partition="1"}')).toBe(1)
})

it('reports the partitions and coordinators of a node that is down', async () => {
  const cluster = await SECURED_CLUSTER.deploy({ failover: true })
  const { admin } = cluster.tm
  await admin.createTopic(TRANSACTION_STATE_TOPIC, { partitions: 3, replicas: 1 })
  await admin.createTopic('orders', { partitions: 3, replicas: 1 })
  const { producerId, coordinatorId } = await openIn(cluster, 'orders', [0, 1, 2])
  const down = cluster.nodes.find(({ nodeId }) => nodeId !== coordinatorId && nodeId !== cluster.entry.nodeId) as TestNode
  const ledByIt = async (topic: string): Promise<object[]> =>
    (await admin.describeTopic(topic)).partitions.flatMap(({ partition, leader }) => (leader === down.nodeId ? [{ topic, partition }] : []))
  const unavailable = [...(await ledByIt('orders')), ...(await ledByIt(TRANSACTION_STATE_TOPIC))]
  expect(unavailable).toHaveLength(2)
  await down.stop()
  const [listed, printed] = await Promise.all([admin.transactions.list(), cliOf(cluster)('transaction list')])
  expect(listed).toMatchObject({ transactions: [{ producerId, state: 'open', openPartitions: [{}, {}] }], unavailable })
  expect(printed).toMatchObject({
    code: 1,
    stdout: expect.stringMatching(/User:app +open/),
    stderr: expect.stringMatching(/may be incomplete, because orders-\d, __transaction_state-\d could not be queried/),
  })
  expect(await admin.transactions.abort({ producerId })).toMatchObject({ aborted: true })
  await cluster.start(down)
  await expect.poll(() => admin.transactions.list()).toEqual({ transactions: [], unavailable: [] })
  expect(await committedValues(cluster.tm, 'orders')).toEqual([])
})

it('aborts a transaction while its coordinator fails over', async () => {
  const cluster = await SECURED_CLUSTER.deploy({ failover: true })
  await cluster.createTopic('orders', { partitions: 3 })
  const { producerId, coordinatorId } = await openIn(cluster, 'orders', [0, 1, 2])
  const { transactions: admin } = cluster.tm.admin
  const coordinator = cluster.nodes.find(({ nodeId }) => nodeId === coordinatorId) as TestNode
  const [result] = await Promise.all([admin.abort({ producerId }), coordinator.stop()])
  expect(result).toMatchObject({ aborted: true })
  await expect.poll(() => admin.describe({ producerId })).toMatchObject({ state: 'aborted', lastCause: 'operator', openPartitions: [] })
})
