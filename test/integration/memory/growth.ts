/** Ways to grow each kind of state until a node refuses it, for the tests of `limits.state_memory`. */
import { expect } from 'vitest'
import type { Tidemark } from '../../../client/index.ts'
import { mapConcurrently } from '../../../runtime/concurrently.ts'
import type { Chance } from '../../support/random.ts'
import { startWorker, textQueue, times } from '../jobs/job-support.ts'

export interface Target {
  readonly tm: Tidemark
  readonly chance: Chance
  /** The node's `limits.state_memory`. A step adds a small part of it. */
  readonly budgetBytes: number
  /** Rejects with the body of an error response. */
  post(path: string, body: object): Promise<unknown>
}

interface Growth {
  /** The `kind` label of the metric that must show this state. */
  readonly kind: string
  /** The count limits that apply to this state. */
  readonly limits: readonly string[]
  /** Resolves with the refusal or the warning. */
  grow(target: Target): Promise<string>
}

const nameOf = ({ chance }: Target, at: number): string => `n${at}-${'x'.repeat(chance() * 60)}`

/** Runs steps, several at a time, until one fails. */
async function untilRefused(concurrency: number, step: (at: number) => Promise<unknown>): Promise<string> {
  const refusals: string[] = []
  let next = 0
  const run = async (): Promise<void> => {
    while (refusals.length === 0) await step(next++).catch((error: Error) => refusals.push(error.message))
  }
  await Promise.all(times(concurrency, run))
  return refusals[0] as string
}

/** A queue also pauses when half of its room for deduplication values is in use, until it has looked for values to evict. */
const STOPPED_MS = 2000

/** Adds jobs until the queue stops and warns that newer ones have to wait. */
async function untilWaiting({ tm }: Target, topic: string, add: (at: number) => Promise<unknown>): Promise<string> {
  for (let at = 0; ; at++) {
    await add(at)
    let warning: string | undefined
    let progress = { ready: 0, atMs: performance.now() }
    const isSettled = async (): Promise<boolean> => {
      const [queue] = await tm.admin.queues.describe({ topic })
      if (queue === undefined || queue.ready === 0) return queue !== undefined
      if (queue.ready !== progress.ready) progress = { ready: queue.ready, atMs: performance.now() }
      if (performance.now() - progress.atMs < STOPPED_MS) return false
      warning = queue.warnings.find(({ code }) => code === 'QUEUE_LIMIT_REACHED')?.message
      return warning !== undefined
    }
    await expect.poll(isSettled, { interval: 20 }).toBe(true)
    if (warning !== undefined) return warning
  }
}

const stepOf = ({ budgetBytes }: Target, itemBytes: number): number => Math.ceil(budgetBytes / itemBytes / 20)

export const GROWTHS: Readonly<Record<string, Growth>> = {
  'failing jobs': {
    kind: 'queues',
    limits: ['queues.unfinished'],
    async grow(target) {
      const { tm, chance } = target
      await tm.admin.createTopic('mails', { partitions: 4 })
      const error = new Error(`the provider is down${'!'.repeat(chance() * 200)}`)
      const stop = new AbortController()
      const options = { size: 1000, concurrency: 2, retry: { backoff: '1h' }, signal: stop.signal, onError() {} } as const
      const working = tm.queue('mails', { group: 'g' }).workBatch(() => Promise.reject(error), options)
      await using producer = tm.producer()
      const records = times(stepOf(target, 256), (at) => ({ partition: at % 4, value: 'v' }))
      const warning = await untilWaiting(target, 'mails', () => producer.send('mails', records))
      stop.abort()
      await working
      return warning
    },
  },
  'deduplication values': {
    kind: 'queues',
    limits: ['queues.dedupe_ids'],
    async grow(target) {
      const { tm } = target
      await tm.admin.createTopic('mails', { partitions: 1, configs: { 'jobs.dedupe.window.ms': '1d' } })
      const stop = new AbortController()
      const queue = tm.queue('mails', { group: 'g' })
      const working = queue.workBatch(() => {}, { size: 1000, concurrency: 2, signal: stop.signal })
      const count = stepOf(target, 64)
      const add = (step: number) =>
        mapConcurrently(
          times(count, (at) => `${step}-${at}`),
          2000,
          async (dedupe) => {
            await queue.add(Buffer.from('v'), { dedupe })
          },
        )
      const warning = await untilWaiting(target, 'mails', add)
      stop.abort()
      await working
      return warning
    },
  },
  queues: {
    kind: 'queues',
    limits: ['queues.max'],
    async grow(target) {
      await target.tm.admin.createTopic('mails', { partitions: 10 })
      return untilRefused(8, (at) => target.tm.admin.queues.reset({ topic: 'mails', group: nameOf(target, at) }, 'earliest'))
    },
  },
  'groups and offsets': {
    kind: 'groups',
    limits: ['limits.groups', 'limits.group_offsets', 'limits.group_members'],
    async grow(target) {
      const { admin } = target.tm
      await admin.createTopic('mails', { partitions: 1 + Math.floor(target.chance() * 20) })
      return untilRefused(16, (at) => admin.groups.resetOffsets(nameOf(target, at), 'latest', { topics: [{ topic: 'mails' }] }))
    },
  },
  transactions: {
    kind: 'transactions',
    limits: ['limits.transactions'],
    grow: (target) => untilRefused(32, () => target.post('/tidemark.v1.Transactions/InitTransactions', {})),
  },
  'delayed records': {
    kind: 'delayed_records',
    limits: ['delayed_records'],
    async grow(target) {
      const { tm, chance } = target
      await tm.admin.createTopic('mails', { partitions: 1 })
      await using producer = tm.producer()
      const record = () => ({
        key: String(chance()),
        value: 'v',
        deliverAt: new Date(Date.now() + Math.floor((1 + chance()) * 86_400_000)),
      })
      return await untilRefused(1, () => producer.send('mails', times(stepOf(target, 256), record)))
    },
  },
  schedules: {
    kind: 'delayed_records',
    limits: ['schedules'],
    async grow(target) {
      const { admin } = target.tm
      await admin.createTopic('mails', { partitions: 1 })
      const value = 'v'.repeat(target.budgetBytes / 1000)
      return untilRefused(4, (at) => admin.schedules.create(nameOf(target, at), { cron: '0 3 1 7 *', to: 'mails', value }))
    },
  },
  schemas: {
    kind: 'schemas',
    limits: ['limits.schema_bytes'],
    grow: (target) =>
      untilRefused(4, (at) => {
        const doc = `€${'x'.repeat((target.chance() * target.budgetBytes) / 200)}`
        return target.post(`/subjects/s${at}/versions`, { schema: JSON.stringify({ type: 'record', name: `R${at}`, doc, fields: [] }) })
      }),
  },
  ACLs: {
    kind: 'access',
    limits: ['access_entries'],
    grow: (target) =>
      untilRefused(1, (step) =>
        target.tm.admin.rules.add(
          times(stepOf(target, 1024), (at) => ({ user: `u${step}`, operation: 'read', topic: nameOf(target, at) })),
        ),
      ),
  },
  partitions: {
    kind: 'partitions',
    limits: ['partitions', 'follower_partitions'],
    grow: (target) =>
      untilRefused(8, (at) => target.tm.admin.createTopic(nameOf(target, at), { partitions: 1 + Math.floor(target.chance() * 10) })),
  },
}

/** Creates a queue before the node is full. The returned function adds jobs to it, and waits until a new worker has finished them. */
export async function prepareHealthyQueue(tm: Tidemark): Promise<() => Promise<void>> {
  await tm.admin.createTopic('healthy', { partitions: 1 })
  const queue = textQueue(tm, 'healthy')
  const work = async (): Promise<void> => {
    const ids = await Promise.all(times(100, (at) => queue.add(`job ${at}`)))
    const worker = startWorker(queue, { concurrency: 20 })
    expect(await Promise.all(ids.map((id) => queue.result(id)))).toEqual(times(100, (at) => `JOB ${at}`))
    await worker.stop()
  }
  await work()
  return work
}

/** Retries while the node is unavailable. */
export async function postJson(url: string, body: object, headers: object = {}): Promise<unknown> {
  const response = await fetch(url, {
    method: 'POST',
    headers: { ...headers, 'content-type': 'application/json' },
    body: JSON.stringify(body),
  })
  if (response.ok) return response.json()
  const text = await response.text()
  if (response.status !== 503) throw new Error(text)
  return postJson(url, body, headers)
}

/** The values of `tidemark_state_memory_bytes`, by kind. */
export function usageIn(metrics: string): Record<string, number> {
  const series = metrics.matchAll(/^tidemark_state_memory_bytes\{kind="(\w+)"\} (\d+)$/gm)
  return Object.fromEntries(series.map(([, kind = '', value]) => [kind, Number(value)]))
}
