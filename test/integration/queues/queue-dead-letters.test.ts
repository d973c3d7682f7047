/** A group consumer dead-letters the records that it cannot process and continues with the rest. */
import { describe, expect, it } from 'vitest'
import { json, topic } from '../../../client/index.ts'
import { originOf } from '../../../protocol/jobs/dead-letters.ts'
import { TOPOLOGIES } from '../topologies.ts'

const Orders = topic('orders', { key: 'string', value: json<{ n: number }>() })

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  it('a group consumer dead-letters records that its handler rejects or that cannot be decoded, and continues', async () => {
    const { tm } = await deploy()
    await tm.admin.createTopic(Orders)
    const headers = [
      ['trace', 'a'],
      ['trace', 'b'],
    ] as const
    await tm.producer().send('orders', [
      { key: 'k', value: '{"n":0}' },
      { key: 'k', value: '{"n":1}', headers },
      { key: 'k', value: 'no json' },
      { key: 'k', value: '{"n":3}' },
    ])
    const handled: number[] = []
    const stop = new AbortController()
    await tm.consumer(Orders, { group: 'billing', start: 'earliest' }).run(
      ({ value }) => {
        if (value?.n === 1) throw new Error('no such customer')
        handled.push(value?.n ?? -1)
        if (value?.n === 3) stop.abort()
      },
      { onFailure: 'dead-letter', signal: stop.signal },
    )
    expect(handled).toEqual([0, 3])
    expect((await tm.admin.groups.offsets('billing')).map(({ offset }) => offset)).toEqual([4n])
    const letters = await Array.fromAsync(tm.consumer('orders.billing.dead', { start: 'earliest', end: 'now' }))
    expect(letters.map(({ key, value }) => `${String(key)} ${String(value)}`)).toEqual(['k {"n":1}', 'k no json'])
    expect(letters.map((one) => originOf([...one.headers]))).toEqual([
      {
        topic: 'orders',
        partition: 0,
        offset: 1,
        group: 'billing',
        attempts: 1,
        reason: 'no such customer',
        history: { first: '0-1', redriven: 0 },
      },
      {
        topic: 'orders',
        partition: 0,
        offset: 2,
        group: 'billing',
        attempts: 1,
        reason: expect.stringMatching(/not JSON/) as unknown,
        history: { first: '0-2', redriven: 0 },
      },
    ])
    expect(letters[0]?.toJSON?.().headers).toMatchObject({ trace: ['a', 'b'] })
  })
})
