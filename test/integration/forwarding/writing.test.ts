/** Conditional writes, uploads, late acknowledgements and quotas over HTTP. */
import { describe, expect, it } from 'vitest'
import { numbers, valuesIn } from '../cluster-support.ts'
import { SECURED_CLUSTER, shareCluster, TOPOLOGIES } from '../topologies.ts'
import { getPage, openUpload, postJson, receive } from './support.ts'
import { NEVER } from '../../support/timeouts.ts'

const records = (count: number, bytes: number): { value: string }[] => Array.from({ length: count }, () => ({ value: 'x'.repeat(bytes) }))

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  const shared = shareCluster(deploy)

  it('if-match writes all records or none, also beyond the size of one ordinary batch', async () => {
    const cluster = shared()
    await cluster.createTopic('ledger', { configs: { 'max.message.bytes': '3MiB' } })
    const write = (count: number, at: number) =>
      postJson(cluster, '/topics/ledger/records', { records: records(count, 1000) }, { 'if-match': `${at}` })
    const end = async (): Promise<number> => Number((await cluster.tm.admin.offsets('ledger'))[0]?.highWatermark)

    expect((await write(2500, 0)).status).toBe(200)
    expect(await write(2500, 0)).toMatchObject({ status: 409, body: { code: 'UNEXPECTED_OFFSET', outcome: 'failed', written: 0 } })
    expect(await write(4000, 2500)).toMatchObject({
      status: 413,
      body: { code: 'RECORD_TOO_LARGE', outcome: 'failed', message: expect.stringContaining('max.message.bytes') },
    })
    expect(await end()).toBe(2500)
    const rivals = await Promise.all([write(1500, 2500), write(1500, 2500), write(1500, 2500)])
    expect(rivals.map(({ status }) => status).sort((a, b) => a - b)).toEqual([200, 409, 409])
    expect(await end()).toBe(4000)
  })

  it('an upload uses new partitions, and does not continue into another topic of the same name', async () => {
    const cluster = shared()
    const { admin } = cluster.admin
    await cluster.createTopic('logs')
    const upload = openUpload(cluster, 'logs')
    upload.send({ value: '1' })
    await expect.poll(() => valuesIn(cluster.tm, 'logs')).toEqual(['1'])
    await admin.growTopic('logs', 2)
    upload.send({ value: '2', partition: 1 })
    await expect.poll(async () => (await getPage(cluster, '/topics/logs/records?partition=1')).body.records).toMatchObject([{ value: '2' }])

    await admin.deleteTopic('logs')
    await admin.createTopic('logs')
    upload.send({ value: '3' })
    expect(await upload.reply).toMatchObject({ status: 404, body: { code: 'UNKNOWN_TOPIC', line: 3, written: 2 } })
    expect((await getPage(cluster, '/topics/logs/records')).body.records).toEqual([])
  })

  it('an acknowledgement after the lease has expired gets 409, and the job is delivered again', async () => {
    const cluster = shared()
    await cluster.createTopic('jobs')
    await cluster.tm.producer().send('jobs', { value: 'job' })
    const [first] = (await receive(cluster, 'jobs', { wait: '20s', lease: '3s' })).body.jobs
    expect(first?.leaseMs).toBeLessThanOrEqual(3000)
    expect((await receive(cluster, 'jobs', { wait: NEVER })).body.jobs).toMatchObject([{ attempt: 2 }])
    const late = await postJson(cluster, '/queues/jobs/ack', { receipt: first?.receipt })
    expect(late).toMatchObject({ status: 409, body: { code: 'INVALID_RECORD_STATE', settled: 0, late: [first?.receipt] } })
    expect(late.body).not.toHaveProperty('outcome')
  })

  it('HTTP readers, writers and workers share a quota with library clients, and are throttled when they exceed it', async () => {
    const cluster = await deploy()
    const { admin } = cluster.admin
    await cluster.createTopic('exports')
    for (const record of records(6, 50_000)) await cluster.tm.producer().send('exports', record)
    // These quotas are so low that one record throttles a client for hours.
    await admin.quotas.set({ clientId: '' }, { consume: 1 })
    await admin.quotas.set({ clientId: 'writer' }, { produce: 1 })
    await cluster.untilInSync()
    const as = (name: string) => ({ 'user-agent': name })
    const lease = (name: string, group: string) => postJson(cluster, '/queues/exports/receive', { group, max: 6, wait: '300ms' }, as(name))

    const page = await getPage(cluster, '/topics/exports/records', as('reader'))
    expect(page.body.records).toHaveLength(1)
    expect(await getPage(cluster, page.body.next, as('reader'))).toMatchObject({ status: 429, body: { code: 'BUSY' } })
    expect((await lease('reader', 'a')).body).toEqual({ jobs: [] })
    const peek = async (): Promise<unknown> =>
      (await postJson(cluster, '/tidemark.v1.Queues/PeekJobs', { topic: 'exports', group: 'a' }, as('viewer'))).body
    expect(await peek()).toMatchObject({ jobs: [{}] })
    expect(await peek()).toMatchObject({ jobs: [], error: { code: 'BUSY' } })

    const leased = await postJson<{ jobs: { receipt: string }[] }>(
      cluster,
      '/queues/exports/receive',
      { group: 'b', max: 6, wait: '20s' },
      as('worker'),
    )
    expect(leased.body.jobs).toHaveLength(1)
    expect((await lease('worker', 'b')).body).toEqual({ jobs: [] })
    expect((await postJson(cluster, '/queues/exports/ack', { receipt: leased.body.jobs[0]?.receipt }, as('worker'))).status).toBe(200)

    const library = await cluster.connect({ clientId: 'library' })
    const values: unknown[] = []
    const stop = new AbortController()
    const working = library.queue('exports', { group: 'c' }).work(({ value }) => void values.push(value), { signal: stop.signal })
    await expect.poll(() => values).toHaveLength(1)
    expect((await getPage(cluster, '/topics/exports/records', as('library'))).status).toBe(429)
    expect(values).toHaveLength(1)
    await admin.quotas.delete({ clientId: '' })
    await expect.poll(() => values).toHaveLength(6)
    stop.abort()
    await working

    const write = () => postJson(cluster, '/topics/exports/records', records(1, 50_000)[0], as('writer'))
    expect((await write()).status).toBe(200)
    expect(await write()).toMatchObject({ status: 429, body: { code: 'BUSY', outcome: 'failed', written: 0 } })
  })
})

it('writes and uploads continue through a leader failover, and store each record once', async () => {
  const cluster = await SECURED_CLUSTER.deploy({ failover: true })
  await cluster.createTopic('orders', { configs: { 'message.timestamp.type': 'append' } })
  const leader = await cluster.leaderOf('orders')
  const upload = openUpload(cluster, 'orders')
  const state = { count: 0, isOver: false }
  const writers = Array.from({ length: 8 }, async () => {
    while (!state.isOver) {
      upload.send({ value: `${state.count++}` })
      expect(await postJson(cluster, '/topics/orders/records', { value: `${state.count++}` })).toMatchObject({ status: 200 })
    }
  })
  const hasWritten = async (count: number): Promise<void> => await expect.poll(() => state.count, { interval: 10 }).toBeGreaterThan(count)
  const progress = (from: number) => Promise.race([hasWritten(from + 100), ...writers])
  await progress(0)
  await leader.stop()
  await progress(state.count)
  state.isOver = true
  await Promise.all(writers)
  upload.end()
  expect(await upload.reply).toMatchObject({ status: 200, body: { written: state.count / 2 } })
  expect(await valuesIn(cluster.tm, 'orders')).toEqual(numbers(state.count))
})

it('a node reports a partition as unknown only when the controller confirms it', async () => {
  const cluster = await SECURED_CLUSTER.deploy()
  await cluster.createTopic('logs')
  const record = { value: 'x', partition: 1 }
  const queue = { topic: 'logs', group: 'workers', partition: 1 }
  const write = async () => {
    const upload = openUpload(cluster, 'logs')
    upload.send(record)
    return [
      await postJson(cluster, '/topics/logs/records', record),
      await upload.reply,
      await postJson(cluster, '/tidemark.v1.Queues/PeekJobs', queue),
    ]
  }
  const missing = { status: 404, body: { code: 'UNKNOWN_PARTITION' } }
  expect(await write()).toMatchObject([missing, missing, { body: { error: missing.body } }])

  await Promise.all(cluster.nodes.filter((node) => node !== cluster.entry).map((node) => node.stop()))
  const unconfirmed = { status: 503, body: { retriable: true, outcome: 'failed', message: expect.stringContaining('check for more') } }
  expect(await write()).toMatchObject([unconfirmed, unconfirmed, { body: { error: { code: 'UNAVAILABLE', retriable: true } } }])
  const lookup = { partitions: [{ topic: 'logs', partition: 1, position: 'OFFSET_POSITION_LATEST' }] }
  expect(await postJson(cluster, '/tidemark.v1.Log/ListOffsets', lookup)).toMatchObject({
    body: { partitions: [{ error: { retriable: true } }] },
  })
})
