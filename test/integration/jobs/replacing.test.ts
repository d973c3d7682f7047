/** Running delayed jobs now, and replacing jobs that have a deduplication value. */
import { describe, expect, it } from 'vitest'
import { SECURED_CLUSTER, TOPOLOGIES, shareCluster } from '../topologies.ts'
import { endOffsetOf, failureOf, newQueue, startFailingWorker, startWorker, textQueue, times } from './job-support.ts'

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  const shared = shareCluster(deploy)

  it('runs one of 6,000 jobs with the same due time now, once', async () => {
    const queue = await newQueue(shared(), 'early')
    const deliverAt = new Date(Date.now() + 86_400_000)
    const [first, ...others] = await Promise.all(times(6000, (at) => queue.add(`job ${at}`, { deliverAt })))
    const last = others.at(-1) as string
    expect(await Promise.all(times(5, () => queue.runNow(last)))).toContain(true)
    const single = await queue.add('single', { delay: '1h' })
    expect([await queue.runNow(single), (await queue.status(single)).state]).toEqual([true, 'waiting'])
    startWorker(queue)
    expect([await queue.result(last), await queue.runNow(last)]).toEqual(['JOB 5999', false])
    await queue.cancel(first as string)
    expect([await queue.runNow(first as string), await endOffsetOf(shared().tm, 'early')]).toEqual([false, 2])
  })

  it('ends the backoff of one job', async () => {
    const queue = await newQueue(shared(), 'backoff')
    const worker = startFailingWorker(queue, ['a', 'b'], { retry: { backoff: '1h', backoffMax: '1h' } })
    const [a, b] = [await queue.add('a'), await queue.add('b')]
    await expect.poll(() => queue.status(b)).toMatchObject({ state: 'delayed' })
    worker.failing.clear()
    expect([await queue.runNow(b), await queue.result(b), (await queue.status(a)).state]).toEqual([true, 'B', 'delayed'])
  })

  it.each(['unread', 'delayed', 'transactional', 'retrying', 'failed'])('replaces a job that is %s', async (state) => {
    const queue = await newQueue(shared(), state, { partitions: 2 })
    const options = { dedupe: 'x', partition: 0 }
    const old = await (state === 'transactional'
      ? shared().tm.transaction((tx) => tx.add(queue, 'old', options))
      : queue.add('old', { ...options, ...(state === 'delayed' && { delay: 1500 }) }))
    if (state === 'retrying' || state === 'failed') {
      const worker = startFailingWorker(queue, ['old'], { retry: { attempts: state === 'failed' ? 1 : 2, backoff: '1m' } })
      await expect.poll(async () => (await queue.status(old)).state).toMatch(/delayed|failed/)
      await worker.stop()
    }
    expect(await queue.cancel(old, { freeDedupe: true, onWarning() {} })).toBe(state !== 'failed')
    const worker = startWorker(queue)
    await expect.poll(() => endOffsetOf(shared().tm, state)).toBe(1)
    await queue.result(await queue.add('next', { partition: 0 }))
    const replacement = await queue.add('new', { ...options, partition: 1 })
    expect(await queue.result(replacement)).toBe('NEW')
    // Neither frees the value of the replacement.
    await Promise.all([old, replacement].map((id) => queue.cancel(id, { freeDedupe: true })))
    expect([await queue.result(await queue.add('third', options)), worker.started]).toEqual(['NEW', ['next', 'new']])
  })

  it.each([
    ['delayed', 2000, 2000],
    ['unread', undefined, undefined],
    ['unread, unlike its duplicate', undefined, 2000],
  ])('cancelling a duplicate cancels a first job that is %s', async (state, firstDelay, delay) => {
    const queue = await newQueue(shared(), `twice-${state.length}`, { partitions: 2 })
    const first = await queue.add('first', { dedupe: 'x', partition: 0, delay: firstDelay })
    const other = await queue.add('other', { dedupe: 'y', partition: 0, delay })
    const later = await queue.add('beyond the window', { dedupe: 'x', partition: 0, delay: '6m' })
    expect(await queue.cancel(await queue.add('second', { dedupe: 'x', partition: 1, delay }), { onWarning() {} })).toBe(true)
    const worker = startWorker(queue)
    await queue.result(other)
    const states = await Promise.all([first, later].map(async (id) => (await queue.status(id)).state))
    expect([states, worker.started]).toEqual([['cancelled', 'delayed'], ['other']])
  })

  it('cancelling a delayed duplicate reports the state of a first job that the queue has read', async () => {
    const queue = await newQueue(shared(), 'read-first')
    startFailingWorker(queue, ['retrying'], { retry: { backoff: '1h', backoffMax: '1h' } })
    const retrying = await queue.add('retrying', { dedupe: 'retrying' })
    await queue.result(await queue.add('done', { dedupe: 'done' }))
    const cancelCopy = async (dedupe: string): Promise<boolean> => queue.cancel(await queue.add('copy', { dedupe, delay: '1m' }))
    expect([await cancelCopy('done'), await cancelCopy('retrying')]).toEqual([false, true])
    expect((await queue.status(retrying)).state).toBe('cancelled')
  })

  it('replaces a delayed job that was added twice', async () => {
    const queue = await newQueue(shared(), 'replaced-twice')
    const add = (value: string): Promise<string> => queue.add(value, { dedupe: 'x', delay: 2000 })
    const [, second] = [await add('first'), await add('second')]
    await queue.cancel(second, { freeDedupe: true, onWarning() {} })
    const replacement = await add('new')
    await queue.cancel(second, { freeDedupe: true, onWarning() {} })
    const worker = startWorker(queue)
    expect([await queue.result(replacement), worker.started]).toEqual(['NEW', ['new']])
  })

  it('frees the values of 2,000 purged jobs, but not that of a completed one', async () => {
    const { queues } = shared().tm.admin
    const name = { topic: 'purged', group: 'g' }
    const queue = await newQueue(shared(), 'purged')
    const worker = startFailingWorker(queue, ['old'], { concurrency: 100, retry: { backoff: '1h', backoffMax: '1h' } })
    const addAll = (value: string) => Promise.all(times(2000, (at) => queue.add(value, { dedupe: `${at}` })))
    await queue.result(await queue.add('done', { dedupe: '0' }))
    await addAll('old')
    await expect.poll(() => queues.describe(name)).toMatchObject([{ delayed: 1999 }])
    expect(await queues.purge(name, { freeDedupe: true })).toBe(1999)
    const results = await Promise.all((await addAll('new')).map((id) => queue.result(id)))
    expect([results, worker.started.length]).toEqual([['DONE', ...times(1999, () => 'NEW')], 3999])
  })

  it('redelivers a job that a shutdown interrupts after its expiry time', async () => {
    const queue = await newQueue(shared(), 'started')
    const first = startWorker(queue, {}, ({ value }) => value === 'long' && new Promise(() => {}))
    await queue.result(await queue.add('warm-up'))
    const expires = new Date(Date.now() + 3000)
    const id = await queue.add('long', { expires })
    await expect.poll(() => first.started.includes('long') && Date.now() > Number(expires)).toBe(true)
    await first.stop()
    startWorker(queue)
    expect(await queue.result(id)).toBe('LONG')
  })
})

it('ends a delay only for a caller that may write to the topic', async () => {
  const cluster = await SECURED_CLUSTER.deploy()
  const id = await (await newQueue(cluster, 'jobs')).add('a', { delay: '1d' })
  const { token } = await cluster.createUser('worker', [
    { operation: 'read', topic: 'jobs' },
    { operation: 'read', group: 'g' },
  ])
  expect(await failureOf(textQueue(await cluster.connect({ auth: { token } }), 'jobs').runNow(id))).toMatch(/^TOPIC_AUTHORIZATION_FAILED/)
})
