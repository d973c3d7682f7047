/** Retention waits for queues, webhooks, routes and dead letters, without stopping other topics. `DEAD_LETTERS=1000000` runs the full size. */
import { randomBytes } from 'node:crypto'
import { beforeAll, describe, expect, it, onTestFinished, vi } from 'vitest'
import { defaultNodeConfig } from '../../../broker/config/config.ts'
import type { QueueName } from '../../../client/index.ts'
import { MemoryFiles } from '../../../testing/memory-files.ts'
import { startWorker, textQueue, times } from '../jobs/job-support.ts'
import { type Deployment, TOPOLOGIES } from '../topologies.ts'

const SETTINGS = { retentionCheckMs: 100, pushAllow: ['127.0.0.1'], queues: { ...defaultNodeConfig().queues, statePartitions: 2 } }
const LETTER_COUNT = Number(process.env['DEAD_LETTERS'] ?? 2000)
const POLL = { interval: 50, timeout: 30_000 + LETTER_COUNT }
const EXPIRED = { 'retention.ms': '1ms' }

let cluster: Deployment

const create = (name: string, configs: Record<string, string> = EXPIRED, partitions = 1) =>
  cluster.createTopic(name, { partitions, configs })
const startOf = async (topic: string, partition = 0): Promise<unknown> => (await cluster.tm.admin.offsets(topic))[partition]?.earliest
const send = (topic: string, value: string | Buffer = 'x') => cluster.tm.producer().send(topic, { value })

/** Concatenates the responses of all nodes. */
async function texts(path: string, headers = cluster.user?.headers): Promise<string> {
  const responses = await Promise.all(cluster.nodes.map((node) => fetch(cluster.url(path, node), { headers: { ...headers } })))
  return (await Promise.all(responses.map((response) => response.text()))).join('\n')
}

/** The warning also shows that retention has checked the topic twice. */
const untilHeld = (topic: string, cause: string) =>
  expect.poll(() => texts('/healthz'), POLL).toContain(`the retention of ${topic} waits for ${cause}`)

const untilUnresolved = (topic: string, count: number) =>
  expect.poll(() => texts('/metrics'), POLL).toContain(`tidemark_dead_letters_unresolved{topic="${topic}",partition="0"} ${count}\n`)

/** Writes `count` jobs, and resolves when they are dead letters. */
async function fail({ topic, group }: QueueName, count: number): Promise<void> {
  const records = times(count, () => ({ value: 'x' }))
  await cluster.tm.producer().send(topic, records)
  const stop = new AbortController()
  const handler = (): never => {
    throw new Error('the bank is closed')
  }
  const options = { retry: { attempts: 1 }, concurrency: 500, signal: stop.signal, onError: () => {} }
  const working = cluster.tm.queue(topic, { group }).work(handler, options)
  await expect.poll(() => cluster.tm.admin.queues.describe({ topic, group }), POLL).toMatchObject([{ deadLettered: count }])
  stop.abort()
  await working
}

describe.each(TOPOLOGIES)('$name', ({ deploy, isSecured }) => {
  beforeAll(async () => {
    cluster = await deploy({ shared: true, settings: SETTINGS })
    return () => cluster.close()
  })

  it('keeps the records that a paused route has not copied', async () => {
    const { routes } = cluster.tm.admin
    await Promise.all([create('payments'), create('ledger', {})])
    await routes.create('to-ledger', { from: 'payments', to: 'ledger' })
    await routes.pause('to-ledger')
    await send('payments')
    await untilHeld('payments', 'route to-ledger')
    await routes.resume('to-ledger')
    await expect.poll(() => startOf('payments'), POLL).toBe(1n)
    expect(await routes.describe('to-ledger')).toMatchObject({ copied: 1, lost: 0 })
  })

  it('keeps added jobs until the first worker has finished them', async () => {
    await Promise.all([create('added', EXPIRED, 2), create('posted')])
    const queue = textQueue(cluster.tm, 'added')
    const id = await queue.add('a', { partition: 1 })
    const post = { method: 'POST', headers: { 'content-type': 'application/json' }, body: '{"group":"g","value":"x"}' }
    await (await cluster.fetch('/queues/posted/add', post)).text()
    await untilHeld('added', 'the unfinished jobs of group g')
    await untilHeld('posted', 'the unfinished jobs of group g')
    expect(await texts('/healthz')).not.toContain('QUEUE_')
    if (isSecured) {
      const { headers } = await cluster.createUser('monitor', [{ operation: 'describe', cluster: true }])
      expect(await texts('/healthz', headers)).not.toContain('RETENTION_HELD')
    }
    startWorker(queue)
    expect(await queue.result(id)).toBe('A')
    await expect.poll(() => startOf('added', 1), POLL).toBe(1n)
  })

  it("leaves the filter and the start position to the queue's first worker", async () => {
    await create('filtered', {})
    await textQueue(cluster.tm, 'filtered').add('early', { key: 'b' })
    const queue = cluster.tm.queue('filtered', { group: 'g', start: 'latest', filter: 'key=b' })
    const jobs = queue.receive()
    const working = jobs.next()
    await expect.poll(() => cluster.tm.admin.queues.describe({ topic: 'filtered' }), POLL).toMatchObject([{ ready: 0 }])
    await cluster.tm.producer().send('filtered', [
      { key: 'a', value: 'other' },
      { key: 'b', value: 'late' },
    ])
    const { value: job } = await working
    expect(String(job?.value)).toBe('late')
    await job?.ack()
    await jobs.return()
  })

  it('keeps the records of a paused webhook', async () => {
    await create('orders')
    await cluster.tm.admin.push.create('shipping', { topic: 'orders', url: cluster.url('/no-such-path') })
    await cluster.tm.admin.push.pause('shipping')
    await send('orders')
    await untilHeld('orders', 'webhook shipping')
    expect(await startOf('orders')).toBe(0n)
  })

  it('applies retention.bytes to unfinished jobs, but no further', async () => {
    await create('capped', { ...EXPIRED, 'segment.bytes': '64KiB', 'retention.bytes': '150KiB' })
    await cluster.tm.admin.queues.reset({ topic: 'capped', group: 'g' }, 'earliest')
    for (let count = 0; count < 5; count++) await send('capped', randomBytes(60 * 1024))
    await expect.poll(() => cluster.tm.admin.queues.describe({ topic: 'capped' }), POLL).toMatchObject([{ expired: 2, ready: 3 }])
    await untilHeld('capped', 'the unfinished jobs of group g')
    expect(await startOf('capped')).toBe(2n)
  })

  it.each([
    ['their own topic', 'refunds', 'refunds.g.dead', {}],
    ['a chosen topic', 'returns', 'failures', { 'jobs.dead.letter.topic': 'failures' }],
  ])('keeps dead letters in %s until they are resolved, whoever else has read them', async (_, topic, deadTopic, configs) => {
    const { admin } = cluster.tm
    if (deadTopic === 'failures') await create(deadTopic, {})
    await create(topic, configs)
    await fail({ topic, group: 'g' }, 2)
    await admin.queues.reset({ topic: deadTopic, group: 'notifier' }, 'latest')
    await admin.alterConfigs(deadTopic, { set: EXPIRED })
    await untilHeld(deadTopic, 'unresolved dead letters')
    await untilUnresolved(deadTopic, 2)
    expect(await admin.queues.deadLetters.drop({ topic, group: 'g' })).toMatchObject({ count: 2 })
    await untilUnresolved(deadTopic, 0)
    await expect.poll(() => startOf(deadTopic), POLL).toBe(2n)
  })

  it('refuses writes only to the topics that fill a disk', { timeout: 2 * POLL.timeout }, async () => {
    const { admin } = cluster.tm
    await Promise.all([create('abandoned'), create('small'), create('failing', {}), create('other')])
    await cluster.tm.queue('abandoned', { group: 'g' }).add(randomBytes(200 * 1024))
    await textQueue(cluster.tm, 'small').add('x')
    await fail({ topic: 'failing', group: 'g' }, 100)
    // The other letters are written as a consumer group would, which is much faster than failing jobs.
    const origin = { topic: 'failing', group: 'g', partition: '0', offset: '0' }
    const headers = Object.fromEntries(Object.entries(origin).map(([name, value]) => [`tidemark-dead-${name}`, value]))
    const [producer, letters] = [cluster.tm.producer(), times(100, () => ({ value: 'x', headers }))]
    for (let count = 100; count < LETTER_COUNT; count += 100) await producer.send('failing.g.dead', letters)
    await untilUnresolved('failing.g.dead', LETTER_COUNT)
    await admin.alterConfigs('failing.g.dead', { set: EXPIRED })
    await untilHeld('failing.g.dead', 'unresolved dead letters')
    await send('abandoned')

    const freeBytes = vi.spyOn(MemoryFiles.prototype, 'freeBytes').mockResolvedValue(190 * 1024)
    onTestFinished(() => freeBytes.mockRestore())
    const impatient = cluster.tm.producer({ deliveryTimeout: '1s' })
    const refusals = ['abandoned', 'failing.g.dead'].map(async (topic) => {
      await expect.poll(() => texts('/healthz'), POLL).toContain(`disk space is low, and the retention of ${topic} waits`)
      await expect(impatient.send(topic, { value: 'x' })).rejects.toMatchObject({ code: 'BACKLOG_FULL' })
    })
    await Promise.all(refusals)
    await Promise.all([send('small'), send('failing'), send('other')])
    await expect.poll(() => startOf('other'), POLL).toBe(1n)

    await admin.queues.delete({ topic: 'abandoned', group: 'g' })
    expect(await send('abandoned')).toMatchObject({ offset: 2n })
    expect(await admin.queues.deadLetters.drop({ topic: 'failing', group: 'g' })).toMatchObject({ count: LETTER_COUNT })
    await expect.poll(() => startOf('failing.g.dead'), POLL).toBe(BigInt(LETTER_COUNT))
    await expect.poll(() => texts('/healthz'), POLL).not.toContain('RETENTION_WRITES_REFUSED')
  })
})
