/** Delayed records sent with the library's producer. */
import { beforeAll, describe, expect, it } from 'vitest'
import { json, type Receipt, topic } from '../../../client/index.ts'
import { numbers } from '../cluster-support.ts'
import { type Deployment, TOPOLOGIES } from '../topologies.ts'
import { arrivals } from './schedule-support.ts'

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  let cluster: Deployment
  beforeAll(async () => {
    cluster = await deploy({ shared: true })
    await cluster.createTopic('mail')
    return () => cluster.close()
  })

  it('a delayed record is acknowledged when it is stored, and delivered when it is due', async () => {
    const { tm } = cluster
    const sentMs = Date.now()
    const Mail = topic('mail', { key: 'string', value: json<{ to: string }>() })
    const receipt = await tm.producer().send(Mail, { key: 'k', value: { to: 'ada' }, delay: '300ms' })
    expect(receipt).toMatchObject({ topic: 'mail', partition: -1, offset: -1n })
    expect(receipt.deliverAt).toBeGreaterThanOrEqual(sentMs + 300)
    const [message] = await arrivals(tm, 'mail', 1)
    expect(String(message?.value)).toBe('{"to":"ada"}')
    expect(message?.timestamp).toBeGreaterThanOrEqual(receipt.deliverAt as number)
  })

  it('one send can mix immediate and delayed records', async () => {
    const { tm } = cluster
    await cluster.createTopic('mixed')
    const soon = new Date(Date.now() + 2000)
    const records = [{ value: '2', deliverAt: soon }, { value: '0' }, { value: '3', delay: 2500 }, { value: '1', deliverAt: '2001-01-01' }]
    const receipts = await tm.producer().send('mixed', records)
    expect(receipts.map(({ deliverAt }) => deliverAt === undefined)).toEqual([false, true, false, true])
    expect(receipts.map(({ offset }: Receipt) => offset >= 0n)).toEqual([false, true, false, true])
    expect(receipts[0]?.deliverAt).toBe(soon.getTime())
    const delayed = (await arrivals(tm, 'mixed', 4)).filter(({ value }) => Number(String(value)) >= 2)
    expect(delayed.map(({ value }) => String(value))).toEqual(['2', '3'])
    for (const { timestamp } of delayed) expect(timestamp).toBeGreaterThanOrEqual(soon.getTime())
  })

  it('enqueued records are delayed in order, and flush waits until they are stored', async () => {
    const cluster = await deploy()
    const { tm } = cluster
    await cluster.createTopic('mail')
    const producer = tm.producer({})
    await producer.ready({ topic: 'mail' })
    const dueAt = Date.now() + 3000
    for (const value of numbers(1200)) expect(producer.enqueue('mail', { key: 'k', value, deliverAt: dueAt })).toBe(true)
    await producer.flush()
    expect(producer.bufferedBytes).toBe(0)
    await cluster.restart()
    expect((await arrivals(tm, 'mail', 1200)).map(({ value }) => String(value))).toEqual(numbers(1200))
  })

  it('a rejected record does not fail the other records in its request', async () => {
    const { tm } = cluster
    await tm.admin.createTopic('users', { configs: { 'cleanup.policy': 'compact' } })
    const producer = tm.producer()
    const sent = ['a', undefined, 'b', 'c'].map((key) => producer.send('users', { key: key ?? null, value: 'x', delay: 10 }))
    const ends = await Promise.allSettled(sent)
    expect(ends.map(({ status }) => status)).toEqual(['fulfilled', 'rejected', 'fulfilled', 'fulfilled'])
    expect((ends[1] as PromiseRejectedResult).reason).toMatchObject({ code: 'INVALID_RECORD', outcome: 'failed' })
    await arrivals(tm, 'users', 3)
  })

  it.each([
    [{ delay: '-5m' }, 'USAGE', /delay is "-5m": it must not be negative/],
    [{ delay: -1 }, 'USAGE', /delay is -1: /],
    [{ delay: 'soon' }, 'USAGE', /delay is "soon", expected a duration such as/],
    [{ delay: '4000d' }, 'INVALID_TIMESTAMP', /at most ten years/],
    [{ deliverAt: 900_000 }, 'INVALID_TIMESTAMP', /deliverAt is in 1970: use delay for a time relative to now/],
    [{ deliverAt: new Date('never') }, 'INVALID_TIMESTAMP', /is not a time/],
    [{ delay: '1s', deliverAt: '2030-01-01' }, 'USAGE', /has both delay and deliverAt/],
  ])('a record with %j is refused', async (when, code, message) => {
    const { tm } = cluster
    await expect(tm.producer().send('mail', { value: 'x', ...when })).rejects.toMatchObject({
      code,
      outcome: 'failed',
      message: expect.stringMatching(message) as string,
    })
  })
})
