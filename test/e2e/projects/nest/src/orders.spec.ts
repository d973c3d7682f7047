import { setTimeout as sleep } from 'node:timers/promises'
import { Test } from '@nestjs/testing'
import { Tidemark, TidemarkError } from 'tidemark'
import { startTidemark, type TestTidemark } from 'tidemark/testing'
import { OrdersService } from './orders.service'

jest.setTimeout(120_000)

describe.each(['memory', 'disk'] as const)('a node with %s storage', (storage) => {
  let node: TestTidemark
  let tm: Tidemark

  beforeAll(async () => {
    node = await startTidemark({ storage, config: { autoCreateTopics: true, defaultPartitions: 1 } })
    tm = await node.connect()
  })

  afterAll(() => node.close())

  it('lets a service send a record, consume it and run a job', async () => {
    const module = await Test.createTestingModule({ providers: [OrdersService, { provide: Tidemark, useValue: tm }] }).compile()
    const orders = module.get(OrdersService)
    await orders.place(9)
    await node.restart()
    expect([await orders.consumeOne(), await orders.runOneJob()]).toEqual([9, 9])
  })

  it('accepts values from the realm of Node.js', async () => {
    const { value, headers, start } = structuredClone({
      value: Uint8Array.of(1),
      headers: new Map([['a', 'b']]),
      start: { at: new Date('2020-01-01') },
    })
    expect(headers).not.toBeInstanceOf(Map)
    await tm.producer().send('cloned', { value: value as Buffer, headers })
    await tm.producer().send('cloned', structuredClone({ value: 'x', headers: { a: 'c' } }))
    const read = []
    for await (const message of tm.consumer('cloned', { start, end: 'now' }))
      read.push(`${message.value?.toString('hex')} ${message.headers.get('a')}`)
    expect(read).toEqual(['01 b', '78 c'])
  })

  it('reports errors with their codes', async () => {
    await expect(tm.admin.describeTopic('missing')).rejects.toThrow(TidemarkError)
    const signal = AbortSignal.abort()
    for (const error of [signal.reason, await sleep(0, undefined, { signal }).catch((caught) => caught)])
      expect(TidemarkError.from(error).code).toBe('CANCELLED')
  })

  it('loads transactions, tables and the HTTP API on first use', async () => {
    await tm.admin.apply(structuredClone({ topics: { prices: { partitions: 1, configs: { 'cleanup.policy': 'compact' } } } }))
    await tm.transaction((tx) => tx.send('prices', { key: 'tea', value: '3' }))
    expect(String((await tm.table('prices')).get('tea'))).toBe('3')
    expect(await (await fetch(`http://${node.address}/topics/prices/records`)).text()).toContain('tea')
  })
})
