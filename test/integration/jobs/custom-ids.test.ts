/** The `id` option of `add`. */
import { describe, expect, it } from 'vitest'
import type { Transaction } from '../../../client/index.ts'
import { TOPOLOGIES, shareCluster } from '../topologies.ts'
import { endOffsetOf, failureOf, newQueue, startFailingWorker, startWorker, textQueue, times } from './job-support.ts'

describe.each(TOPOLOGIES)('$name', ({ deploy, isSecured }) => {
  const shared = shareCluster(deploy)

  it('runs one of twenty concurrent adds, whatever their keys and partitions, and writes no later one', async () => {
    const cluster = shared()
    const queue = await newQueue(cluster, 'once', { partitions: 2 })
    const clients = await Promise.all(times(4, () => cluster.connect()))
    const addAll = (count: number) =>
      Promise.all(
        times(20, (at) => {
          const [tm, options] = [clients[at % 4]!, { id: 'order/47 ü', key: `k${at}`, partition: at % count }]
          if (at % 5 === 4) return tm.transaction((tx) => tx.add(textQueue(tm, 'once'), `v${at}`, options))
          return textQueue(tm, 'once').add(`v${at}`, { ...options, ...(at % 5 === 3 && { delay: 50 }) })
        }),
      )
    const id = queue.idOf('order/47 ü')
    expect([encodeURIComponent(id), ...(await addAll(2))]).toEqual(times(21, () => id))
    const worker = startWorker(queue, { concurrency: 8 }, (job) => `${job.id} ${job.customId}`)
    expect(await queue.result('order/47 ü')).toBe(`${id} order/47 ü`)
    await expect.poll(() => cluster.tm.admin.delayed.count('once')).toMatchObject({ waiting: 0, due: 0 })
    await cluster.tm.admin.growTopic('once', 5)
    const endOffset = await endOffsetOf(cluster.tm, 'once')
    expect(await addAll(5)).toEqual(times(20, () => id))
    expect(await endOffsetOf(cluster.tm, 'once')).toBe(endOffset)
    await Promise.all(times(5, async (partition) => queue.result(await queue.add('last', { partition }))))
    expect(worker.started.filter((value) => value !== 'last')).toHaveLength(1)
  })

  it('gives a redriven job the idempotency key and the custom id of its original, and a replacement another key', async () => {
    const queue = await newQueue(shared(), 'keys')
    const seen: unknown[][] = []
    startWorker(queue, { retry: { attempts: 1 }, onError() {} }, ({ idempotencyKey, customId }) => {
      if (seen.push([idempotencyKey, customId]) <= 2) throw new Error('down')
    })
    await failureOf(queue.result(await queue.add('old', { id: 'a' })))
    const redrive = () => shared().tm.admin.queues.deadLetters.redrive({ topic: 'keys', group: 'g' })
    await expect.poll(redrive).toMatchObject({ count: 1 })
    await expect.poll(() => seen.length).toBe(2)
    await failureOf(queue.result('a'))
    await queue.cancel('a', { freeDedupe: true })
    await queue.result(await queue.add('new', { id: 'a' }))
    expect(seen).toEqual([[expect.stringMatching(/^[\da-f]{32}$/), 'a'], seen[0], [expect.not.stringContaining(String(seen[0]![0])), 'a']])
  })

  it('keeps the first job while no worker has read it, also if it is delayed', async () => {
    const queue = await newQueue(shared(), 'first', { partitions: 3 })
    for (const partition of [2, 0, 1]) {
      await queue.add(`now ${partition}`, { id: 'a', partition })
      await queue.add(`later ${partition}`, { id: 'b', partition, ...(partition === 2 && { delay: '1d' }) })
    }
    expect(await endOffsetOf(shared().tm, 'first')).toBe(1)
    expect([await queue.status('a'), await queue.status('b')]).toMatchObject([{ state: 'waiting' }, { state: 'delayed' }])
    expect(await queue.runNow('b')).toBe(true)
    startWorker(queue)
    expect([await queue.result('a'), await queue.result('b')]).toEqual(['NOW 2', 'LATER 2'])
  })

  it('keeps a job that is behind the open transaction of another producer', async () => {
    const { tm } = shared()
    const queue = await newQueue(shared(), 'behind', { partitions: 2 })
    const addBehind = async (tx: Transaction): Promise<void> => {
      await tx.add(queue, 'open', { partition: 0 })
      await expect.poll(() => endOffsetOf(tm, 'behind')).toBe(1)
      await queue.add('plain', { id: 'a', partition: 0 })
      await tm.transaction((inner) => inner.add(queue, 'committed', { id: 'b', partition: 0 }))
      for (const id of ['a', 'b']) await queue.add('later', { id, partition: 1 })
    }
    await tm.transaction(addBehind, { bufferBytes: 1 })
    expect(await tm.admin.offsets('behind')).toMatchObject([{}, { highWatermark: 0n }])
  })

  it('names a job for cancel, retry and after, in its own queue and in others', async () => {
    const { tm } = shared()
    const [queue, other] = [await newQueue(shared(), 'named', { partitions: 2 }), await newQueue(shared(), 'following')]
    await tm.transaction(async (tx) => {
      await tx.add(queue, 'charge', { id: 'charge' })
      await tx.add(queue, 'ship', { id: 'ship', after: ['charge'] })
      await tx.add(queue, 'remind', { id: 'remind', delay: '1d' })
    })
    await other.add('mail', { id: 'ship', after: [queue.idOf('ship')] })
    expect(await queue.cancel('remind')).toBe(true)
    const { failing, started } = startFailingWorker(queue, ['charge'])
    startWorker(other, {}, async (job) => String(await job.resultsOf(queue)))
    expect(await failureOf(other.result('ship'))).toMatch(/^JOB_FAILED.*the bank refuses charge/)
    for (const id of ['charge', 'remind']) await queue.add('again', { id })
    failing.clear()
    expect(await queue.retry('charge')).toBe(true)
    await expect.poll(() => other.status('ship')).toMatchObject({ state: 'completed', result: 'SHIP' })
    expect(await failureOf(queue.result('remind'))).toMatch(/^JOB_CANCELLED.*remind/)
    expect(started).toEqual(['charge', 'charge', 'ship'])
  })

  it('frees the id of an aborted transaction, of a purged job, and of a cancellation that asks for it', async () => {
    const { tm } = shared()
    const queue = await newQueue(shared(), 'freed', { partitions: 2 })
    const abort = async (tx: Transaction): Promise<void> => {
      await tx.add(queue, 'aborted', { id: 'a' })
      await expect.poll(() => endOffsetOf(tm, 'freed')).toBe(1)
      throw new Error('abort')
    }
    await expect(tm.transaction(abort, { bufferBytes: 1 })).rejects.toThrow(/^abort$/)
    expect(await failureOf(queue.result('a'))).toMatch(/^UNKNOWN_JOB/)
    await queue.add('purged', { id: 'p' })
    await tm.admin.queues.purge({ topic: 'freed', group: 'g' })
    for (const [id, delay] of Object.entries({ b: undefined, c: '1d' })) {
      await queue.add('cancelled', { id, delay })
      expect(await queue.cancel(id, { freeDedupe: true })).toBe(true)
    }
    const ids = ['a', 'b', 'c', 'p']
    for (const id of ids) await queue.add(`new ${id}`, { id })
    const worker = startWorker(queue)
    expect(await Promise.all(ids.map((id) => queue.result(id)))).toEqual(['NEW A', 'NEW B', 'NEW C', 'NEW P'])
    expect(worker.started).toHaveLength(4)
  })

  it('keeps an id while its outcome is kept, after its record is deleted, and frees it afterwards', async () => {
    const { tm } = shared()
    const queue = await newQueue(shared(), 'kept')
    const worker = startWorker(queue)
    await queue.result(await queue.add('one', { id: 'a' }))
    await expect.poll(() => endOffsetOf(tm, 'kept.g.results')).toBe(1)
    await tm.admin.deleteRecords('kept', 0, 1)
    expect(await queue.result(await queue.add('two', { id: 'a' }))).toBe('ONE')
    await shared().admin.admin.deleteRecords('kept.g.results', 0, 1)
    await expect.poll(async () => queue.result(await queue.add('three', { id: 'a' })).catch(String)).toBe('THREE')
    expect(worker.started).toEqual(['one', 'three'])
  })

  it('works over HTTP', async () => {
    const cluster = shared()
    const queue = await newQueue(cluster, 'web', { partitions: 2 })
    const send = async (path: string, body?: object) => {
      const init = body && { method: 'POST', headers: { 'content-type': 'application/json' }, body: JSON.stringify(body) }
      const response = await cluster.fetch(`/queues/web/${path}`, init)
      return { status: response.status, ...((await response.json()) as object) }
    }
    const jobs = [{ id: 'a&b' }, { id: 'a&b' }, { id: 'c', delay: '1h' }].map((job, value) => ({ ...job, value }))
    expect(await send('add', { group: 'g', jobs })).toMatchObject({ jobs: jobs.map(({ id }) => ({ id: queue.idOf(id) })) })
    await send('add', { group: 'g', value: 3, id: 'd', after: ['a&b'], priority: 3 })
    expect(await send('cancel', { group: 'g', id: 'c' })).toMatchObject({ state: 'cancelled' })
    const worker = startWorker(queue)
    expect(await queue.result('d')).toBe('3')
    expect(worker.started).toEqual(['0', '3'])
    for (const query of ['group=g&id=a%26b', `id=${queue.idOf('a&b')}`, `group=g&id=${queue.idOf('a&b')}`])
      expect(await send(`status?${query}`)).toMatchObject({ state: 'completed' })
    expect(await send('status?id=d')).toMatchObject({ status: 400, message: expect.stringContaining('also send group') })
    expect(await send('status?group=g&id=x')).toMatchObject({ status: 404, code: 'UNKNOWN_JOB' })
    expect(await send('add', { group: 'g', value: 1, id: '' })).toMatchObject({ status: 400, written: 0 })
  })

  it('refuses an invalid id or priority, and writes nothing', async () => {
    const queue = await newQueue(shared(), 'invalid')
    const cases: [object, RegExp][] = [
      [{ id: '' }, /id of a job is empty/],
      [{ id: 'ü'.repeat(129) }, /258 bytes.*256/],
      [{ id: 4711 }, /string/],
      [{ id: '\ud800' }, /Unicode/],
      [{ id: queue.idOf('a') }, /cannot begin with j~/],
      [{ id: 'a', dedupe: 'b' }, /id and dedupe cannot be combined/],
      [{ id: 'a', after: ['missing'] }, /^UNKNOWN_JOB.*missing/],
      ...[-1, 256, 1.5, 'high', null].map((priority): [object, RegExp] => [{ priority }, /priority is .* from 0 to 255/]),
    ]
    for (const [options, message] of cases) expect(await failureOf(queue.add('a', options))).toMatch(message)
    expect(await endOffsetOf(shared().tm, 'invalid')).toBe(0)
    expect(await failureOf(queue.status('a'))).toMatch(/^UNKNOWN_JOB/)
    expect(await queue.status(await queue.add('a', { id: 'ü'.repeat(128) }))).toMatchObject({ state: 'waiting' })
  })

  it.runIf(isSecured)('needs only the permission to write, and reserves nothing once that is revoked', async () => {
    const cluster = shared()
    const queue = await newQueue(cluster, 'guarded')
    const { token } = await cluster.createUser('writer', [{ operation: 'write', topic: 'guarded' }])
    const own = textQueue(await cluster.connect({ auth: { token } }), 'guarded')
    for (const value of ['one', 'two']) await own.add(value, { id: 'a' })
    expect(await failureOf(own.status('a'))).toMatch(/AUTHORIZATION_FAILED/)
    await cluster.admin.admin.rules.remove([{ user: 'writer' }])
    await cluster.untilInSync()
    expect(await failureOf(own.add('denied', { id: 'b' }))).toMatch(/^TOPIC_AUTHORIZATION_FAILED/)
    startWorker(queue)
    expect([await queue.result('a'), await queue.result(await queue.add('allowed', { id: 'b' }))]).toEqual(['ONE', 'ALLOWED'])
  })
})
