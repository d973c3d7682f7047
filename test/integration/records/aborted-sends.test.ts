/** An aborted send is withdrawn unless it may have been written. */
import { describe, expect, it } from 'vitest'
import { failureOf } from '../../client/support.ts'
import { shareCluster, TOPOLOGIES } from '../topologies.ts'

const WITHDRAWN = { code: 'CANCELLED', outcome: 'failed' }

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  const shared = shareCluster(deploy)
  const producerFor = async (name: string, configs = {}, options = {}) => {
    await shared().createTopic(name, { partitions: 1, configs })
    const producer = shared().tm.producer({ compression: 'gzip', ...options })
    await producer.send(name, { value: 'first' })
    return producer
  }

  it('still writes the record with withdrawOnAbort: false', async () => {
    const producer = await producerFor('kept', {}, { withdrawOnAbort: false })
    const abort = new AbortController()
    const aborted = failureOf(producer.send('kept', { value: 'x' }, { signal: abort.signal }))
    abort.abort()
    expect(await aborted).toMatchObject({ code: 'CANCELLED', outcome: 'indeterminate' })
    expect(await producer.send('kept', { value: 'a' })).toMatchObject({ offset: 2n })
  })

  it('keeps the other records of the batch in order', async () => {
    const producer = await producerFor('batch')
    const abort = new AbortController()
    const before = producer.send('batch', { value: 'a' })
    const aborted = failureOf(producer.send('batch', [{ value: 'x' }, { value: 'y' }], { signal: abort.signal }))
    producer.enqueue('batch', { value: 'b' })
    const after = producer.send('batch', { value: 'c' }, { signal: new AbortController().signal })
    abort.abort()
    await producer.flush()
    expect([await aborted, await before, await after, producer.bufferedBytes]).toMatchObject([WITHDRAWN, { offset: 1n }, { offset: 3n }, 0])
  })

  it('withdraws a job, before and after its queue is prepared', async () => {
    await producerFor('jobs')
    const queue = shared().tm.queue('jobs', { group: 'workers' })
    for (const value of ['a', 'b']) {
      const abort = new AbortController()
      const aborted = failureOf(queue.add('x', { signal: abort.signal }))
      abort.abort()
      expect(await aborted).toMatchObject(WITHDRAWN)
      await queue.add(value)
    }
    const written = await Array.fromAsync(shared().tm.consumer('jobs', { start: 'earliest', end: 'now' }), ({ value }) => String(value))
    expect(written).toEqual(['first', 'a', 'b'])
  })

  it('withdraws a delayed record', async () => {
    const producer = await producerFor('delayed')
    const abort = new AbortController()
    const aborted = failureOf(producer.send('delayed', { value: 'x', delay: 1 }, { signal: abort.signal }))
    abort.abort()
    await producer.send('delayed', { value: 'a', delay: 1 })
    await producer.flush()
    expect([await aborted, producer.bufferedBytes]).toMatchObject([WITHDRAWN, 0])
    const values: string[] = []
    for await (const { value } of shared().tm.consumer('delayed', { start: 'earliest' })) if (values.push(String(value)) === 2) break
    expect(values).toEqual(['first', 'a'])
  })

  it('withdraws a record that a full partition has refused, and reuses its sequence number', async () => {
    const producer = await producerFor('full', { 'backlog.max.records': '1' })
    // The outcome depends on whether an attempt is in flight at that moment.
    await expect(producer.send('full', { value: 'x' }, { signal: AbortSignal.timeout(300) })).rejects.toMatchObject({ code: 'CANCELLED' })
    await expect.poll(() => producer.bufferedBytes).toBe(0)
    await shared().tm.admin.alterConfigs('full', { reset: ['backlog.max.records'] })
    expect(await producer.send('full', { value: 'a' })).toMatchObject({ offset: 1n })
  })
})
