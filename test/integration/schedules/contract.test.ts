/** Delayed records, tested through the gRPC API without the client library. */
import { beforeAll, describe, expect, it } from 'vitest'
import { valuesIn } from '../cluster-support.ts'
import { type Deployment, TOPOLOGIES } from '../topologies.ts'
import { arrivals, delayRecords } from './schedule-support.ts'

const record = (value: string, key?: string) => ({
  timestampMs: 1000,
  value: Buffer.from(value),
  key: key === undefined ? undefined : Buffer.from(key),
  headers: [{ name: 'h', value: Buffer.from('1') }],
})

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  let cluster: Deployment
  beforeAll(async () => {
    cluster = await deploy({ shared: true })
    await cluster.createTopic('mail', { partitions: 3 })
    return () => cluster.close()
  })

  it('a record is delivered when it is due, with its value, key and headers, to the partition of its key', async () => {
    const { tm } = cluster
    await cluster.createTopic('keyed', { partitions: 3 })
    const { partition } = await tm.producer().send('keyed', { key: 'k', value: 'now' })
    const { dueMs } = await delayRecords(cluster, {
      topic: 'keyed',
      records: [
        { record: record('later', 'k'), due: { $case: 'delayMs', value: 300 } },
        { record: record('soon', 'k'), due: { $case: 'delayMs', value: 100 } },
      ],
    })
    const [, soon, later] = await arrivals(tm, 'keyed', 3)
    expect([soon?.raw?.toString(), later?.raw?.toString()]).toEqual(['soon', 'later'])
    expect(soon).toMatchObject({ partition, rawKey: Buffer.from('k') })
    expect([...(soon?.headers ?? [])].map(([name, value]) => [name, String(value)])).toEqual([
      ['h', '1'],
      ['tidemark-delayed-timestamp', '1000'],
    ])
    expect(later?.timestamp).toBeGreaterThanOrEqual(dueMs[0] as number)
    expect(soon?.timestamp).toBeGreaterThanOrEqual(dueMs[1] as number)
  })

  it('a retried request stores no duplicates', async () => {
    const { tm } = cluster
    await cluster.createTopic('repeated', { partitions: 3 })
    const request = {
      topic: 'repeated',
      producerId: 4711,
      records: Array.from({ length: 150 }, (_, at) => ({ record: record(`${at}`), due: { $case: 'delayMs' as const, value: 200 } })),
    }
    await delayRecords(cluster, request)
    await delayRecords(cluster, request)
    const last = { record: record('150'), due: { $case: 'delayMs' as const, value: 400 } }
    await delayRecords(cluster, { ...request, baseSequence: 150, records: [last] })
    await arrivals(tm, 'repeated', 151)
    expect(await valuesIn(tm, 'repeated')).toEqual(Array.from({ length: 151 }, (_, at) => `${at}`))
  })

  it('records survive a restart and are delivered afterwards', async () => {
    const cluster = await deploy()
    const { tm } = cluster
    await cluster.createTopic('mail', { partitions: 3 })
    const send = (value: string, delayMs: number) =>
      delayRecords(cluster, { topic: 'mail', records: [{ record: record(value), due: { $case: 'delayMs', value: delayMs } }] })
    await send('0', 1)
    await arrivals(tm, 'mail', 1)
    await send('1', 300)
    await send('2', 2000)
    await cluster.restart()
    await arrivals(tm, 'mail', 3)
    expect(await valuesIn(tm, 'mail')).toEqual(['0', '1', '2'])
  })

  const due = { $case: 'delayMs' as const, value: 1 }
  it.each([
    ['an unknown topic', { topic: 'nothing' }, 'UNKNOWN_TOPIC', /no topic named "nothing"/],
    ['an internal topic', { topic: '__scheduled' }, 'INVALID_REQUEST', /internal/],
    ['no due time', { records: [{ record: record('x') }] }, 'INVALID_REQUEST', /delayed record 0 has no time/],
    ['no record', { records: [{ due }] }, 'INVALID_REQUEST', /delayed record 0 has no record/],
    [
      'a due time too far in the future',
      { records: [{ record: record('x'), due: { ...due, value: 4e11 } }] },
      'INVALID_TIMESTAMP',
      /at most ten years/,
    ],
    ['an unknown partition', { records: [{ record: record('x'), partition: 3, due }] }, 'UNKNOWN_PARTITION', /only 0 to 2/],
    ['a record too large', { records: [{ record: record('x'.repeat(2 ** 20)), due }] }, 'RECORD_TOO_LARGE', /max.message.bytes of mail/],
    ['too many records', { records: Array.from({ length: 1001 }, () => ({ record: record('x'), due })) }, 'LIMIT_EXCEEDED', /at most 1000/],
  ])('a request with %s is refused', async (_, wrong, code, message) => {
    await expect(delayRecords(cluster, { topic: 'mail', ...wrong })).rejects.toMatchObject({
      code,
      message: expect.stringMatching(message) as string,
    })
  })
})
