/** `advanceTime` of `tidemark/testing`. */
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import { expect, it, onTestFinished } from 'vitest'
import { connect, json, workflow } from '../../../client/index.ts'
import { type StartTidemarkOptions, startTidemark } from '../../../testing/index.ts'

const HOUR_MS = 3_600_000

async function start(options?: StartTidemarkOptions) {
  const node = await startTidemark(options)
  const tm = await connect(node.address)
  onTestFinished(() => node.close())
  onTestFinished(() => tm.close())
  await tm.admin.createTopic('t', { partitions: 1 })
  const records = () => Array.fromAsync(tm.consumer('t', { start: 'earliest', end: 'now' }))
  const values = async () => (await records()).map(({ value }) => String(value))
  return { node, tm, records, values, producer: tm.producer(), queue: tm.queue('t', { group: 'workers' }) }
}

it.for(['memory', 'disk'] as const)('delivers delayed records when they are due, also after a restart (%s)', async (storage) => {
  const { node, producer, values } = await start({ storage })
  await producer.send('t', { value: 'a', delay: '15m' })
  await node.advanceTime('10m')
  expect(await values()).toEqual([])
  await producer.send('t', { value: 'c', deliverAt: node.now() + 720 * HOUR_MS })
  await producer.send('t', { value: 'b', delay: '15m' })
  await node.restart()
  await node.advanceTime('5m')
  expect(await values()).toEqual(['a'])
  await Promise.all([node.advanceTime('15d'), node.advanceTime('15d')])
  expect(await values()).toEqual(['a', 'b', 'c'])
})

it('runs a month-long workflow with daily steps, a backoff, a timeout, a job and a child', async () => {
  const { node, tm, queue } = await start()
  const flow = tm.workflow(workflow('trial', { input: json<boolean>(), events: { paid: json() } }))
  const days: number[] = []
  void queue.work(() => {})
  void flow.work(
    async (isChild, run) => {
      if (isChild) return run.sleep('grace', '2d')
      for (let day = 0; day < 20; day++) await run.sleep(`day ${day}`, '1d').then(() => run.step(`mail ${day}`, () => days.push(day)))
      await run.step('bill', ({ attempt }) => attempt > 1 || Promise.reject(new Error('busy')), { retry: { backoff: '30m' } })
      await run.call('job', queue, 'remind')
      await run.call('child', flow, true)
      return (await run.waitFor('paid', { timeout: '7d' })).timedOut
    },
    { onError() {} },
  )
  const id = await flow.start(false)
  await node.advanceTime('10d')
  expect(days).toHaveLength(10)
  await node.advanceTime('19d')
  expect(await flow.status(id)).toMatchObject({ state: 'suspended', waitingFor: [{ name: 'paid' }] })
  await node.advanceTime('1d')
  expect(await flow.status(id)).toMatchObject({ state: 'completed', result: true })
})

it('runs a schedule at every occurrence in 30 days, in order', async () => {
  const { node, tm, records } = await start()
  await node.advanceTime(HOUR_MS * 1.5 - (node.now() % HOUR_MS))
  const firstMs = Math.ceil(node.now() / HOUR_MS) * HOUR_MS
  await tm.admin.schedules.create('hourly', { cron: '0 * * * *', to: 't', value: 'run' })
  await node.advanceTime('30d')
  const times = (await records()).map(({ headers }) => Number(headers.get('tidemark-delayed-timestamp')))
  expect(times).toEqual(Array.from({ length: 720 }, (_, at) => firstMs + at * HOUR_MS))
})

it('waits for running attempts, and retries a job after each backoff until it is dead-lettered', async () => {
  const { node, tm, producer, queue } = await start()
  let attempts = 0
  const fail = async () => {
    attempts++
    await sleep(30)
    throw new Error('unavailable')
  }
  await producer.send('t', { value: 'a' })
  void queue.work(fail, { retry: { attempts: 4, backoff: '1h', backoffMax: '1d' }, onError() {} })
  await expect.poll(() => attempts).toBe(1)
  await node.advanceTime('10m', { handlerWait: '30s' })
  expect(attempts).toBe(1)
  await node.advanceTime('1d', { handlerWait: '30s' })
  expect(attempts).toBe(4)
  expect(await tm.admin.queues.describe({ topic: 't' })).toMatchObject([{ deadLettered: 1 }])
})

it('advances the rate limit of a queue', async () => {
  const { node, producer, queue } = await start()
  let count = 0
  await producer.send('t', Array(10).fill({ value: 'a' }))
  void queue.work(
    () => {
      count++
    },
    { limits: { rate: '1/h' } },
  )
  await expect.poll(() => count).toBe(1)
  await node.advanceTime('3.5h', { handlerWait: '30s' })
  expect(count).toBe(4)
})

it('expires jobs, and ends the deduplication window', async () => {
  const { node, queue } = await start()
  const overdue = await queue.add('overdue', { expires: '1h' })
  await queue.add('first', { dedupe: 'x' })
  await node.advanceTime('4m')
  await queue.add('duplicate', { dedupe: 'x' })
  await node.advanceTime('1h')
  await queue.add('in time', { expires: '1m' })
  const last = await queue.add('after the window', { dedupe: 'x' })
  const started: string[] = []
  void queue.work(({ value }) => void started.push(String(value)))
  await queue.result(last)
  expect(started).toEqual(['first', 'in time', 'after the window'])
  await expect(queue.result(overdue)).rejects.toThrow(/overdue/)
})

it('retries a webhook through its backoffs and its open circuit breaker', async () => {
  const { node, tm, producer } = await start()
  let count = 0
  const server = createServer((_, response) => response.writeHead(++count < 8 ? 503 : 200, { 'retry-after': '300' }).end())
  await once(server.listen(0, '127.0.0.1'), 'listening')
  onTestFinished(() => void server.close())
  await tm.admin.push.create('hook', { topic: 't', url: `http://127.0.0.1:${(server.address() as AddressInfo).port}/` })
  await producer.send('t', { value: 'a' })
  await expect.poll(() => count).toBe(1)
  await node.advanceTime('2d', { handlerWait: '30s' })
  expect(count).toBe(8)
})

it('does not expire sessions, leases, transactions or records', async () => {
  const { node, tm, producer, queue, values } = await start({ config: { retentionCheckMs: 50 } })
  const signals: AbortSignal[] = []
  const finish = Promise.withResolvers<void>()
  const hold = (_: unknown, { signal }: { signal: AbortSignal }) => {
    signals.push(signal)
    return finish.promise
  }
  await producer.send('t', { value: 'a' })
  void queue.work(hold)
  void tm.consumer('t', { group: 'readers', start: 'earliest' }).run(hold)
  await expect.poll(() => signals).toHaveLength(2)
  await tm.transaction(async (tx) => {
    await tx.send('t', { value: 'b' })
    await node.advanceTime('30d')
  })
  expect(signals.filter(({ aborted }) => aborted)).toEqual([])
  expect((await tm.admin.groups.describe('readers')).members).toHaveLength(1)
  finish.resolve()
  await expect.poll(() => tm.admin.queues.describe()).toMatchObject([{ completed: 2, failed: 0 }])
  expect(await values()).toEqual(['a', 'b'])
})

it('rejects invalid arguments, and a closed node', async () => {
  await using node = await startTidemark()
  for (const value of [-1, Number.NaN, 'soon', undefined, null, 5n, new Date(), Date.now()])
    await expect(node.advanceTime(value as number)).rejects.toMatchObject({
      code: 'USAGE',
      message: expect.stringContaining("such as '15m'"),
    })
  await expect(node.advanceTime(1, { handlerWait: -1 })).rejects.toThrow('handlerWait is -1')
  await expect(node.advanceTime(1, { wait: 1 } as never)).rejects.toMatchObject({ code: 'USAGE' })
  await node.close()
  await expect(node.advanceTime('1s')).rejects.toMatchObject({ code: 'CLOSED' })
})

it('waits for the workers to reconnect after a restart', async () => {
  await using node = await startTidemark()
  const tm = await node.connect()
  await tm.admin.createTopic('reminders')
  const [queue, attempts] = [tm.queue('reminders', { group: 'mailers' }), [] as number[]]
  const fail = ({ attempt }: { attempt: number }) => Promise.reject(new Error(`attempt ${attempts.push(attempt)}`))
  void queue.work(fail, { retry: { attempts: 3, backoff: '1m' }, onError() {} })
  await queue.add('soon', { delay: '15m' })
  await node.advanceTime('1m')
  await node.restart()
  await node.advanceTime('1h')
  expect(attempts).toEqual([1, 2, 3])
})
