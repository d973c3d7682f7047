/** Helpers for the tests of job options. */
import { onTestFinished } from 'vitest'
import type { NodeConfig } from '../../../broker/config/node-config.ts'
import {
  type CreateTopicOptions,
  type RunningJob,
  type Tidemark,
  type TidemarkError,
  topic,
  type WorkOptions,
} from '../../../client/index.ts'
import type { Deployment } from '../topologies.ts'

export type TextQueue = ReturnType<typeof textQueue>

export function textQueue(tm: Tidemark, name: string, group = 'g') {
  return tm.queue(topic(name, { key: 'string', value: 'string' }), { group, results: 'string' })
}

export async function newQueue(cluster: Deployment, name: string, options: CreateTopicOptions = {}): Promise<TextQueue> {
  await cluster.createTopic(name, { partitions: 1, ...options })
  return textQueue(cluster.tm, name)
}

export function queueSettings(settings: Partial<NodeConfig['queues']>): Pick<NodeConfig, 'queues'> {
  return { queues: { max: 1000, leases: 1000, unfinished: 100_000, dedupeIds: 1_000_000, statePartitions: 3, ...settings } }
}

/** Runs a worker until `stop` or the end of the test. A job's result is its value in upper case, unless the handler returns a string. */
export function startWorker(
  queue: TextQueue,
  options: WorkOptions<string, string> = {},
  handler?: (job: RunningJob<string, string>) => unknown,
) {
  const started: string[] = []
  const controller = new AbortController()
  const ended = queue.work(
    async (job) => {
      started.push(String(job.value))
      const result = await handler?.(job)
      return typeof result === 'string' ? result : String(job.value).toUpperCase()
    },
    { onError() {}, closeTimeout: 100, ...options, signal: controller.signal },
  )
  const stop = (): Promise<void> => {
    controller.abort()
    return ended
  }
  onTestFinished(() => stop().catch(() => {}))
  return { started, ended, stop }
}

/** Resolves with the code and the message of the expected rejection. */
export function failureOf(promise: Promise<unknown>): Promise<string> {
  return promise.then(
    (value) => `no failure, but ${JSON.stringify(value)}`,
    ({ code, message }: TidemarkError) => `${code}: ${message}`,
  )
}

export async function endOffsetOf(tm: Tidemark, name: string): Promise<number> {
  return (await tm.admin.offsets(name)).reduce((sum, { highWatermark }) => sum + Number(highWatermark), 0)
}

export async function warningsOf(tm: Tidemark, name: string): Promise<string> {
  return JSON.stringify((await tm.admin.queues.describe({ topic: name, group: 'g' })).flatMap(({ warnings }) => warnings))
}

export const times = <Item>(length: number, itemAt: (at: number) => Item): Item[] => Array.from({ length }, (_, at) => itemAt(at))

export async function fromAllNodes(cluster: Deployment, path: string): Promise<string> {
  const texts = cluster.nodes.map(async (node) => (await fetch(cluster.url(path, node), { headers: { ...cluster.user?.headers } })).text())
  return (await Promise.all(texts)).join('\n')
}

/** The values of the queue's unresolved dead letters. */
export async function lettersOf(tm: Tidemark, name: string): Promise<string[]> {
  const values: string[] = []
  await tm.admin.queues.deadLetters.list({ topic: name, group: 'g' }, { onLetter: ({ value }) => void values.push(String(value)) })
  return values
}

/** A worker that fails each job whose value is in `failing`, which the test can change. */
export function startFailingWorker(queue: TextQueue, values: readonly string[], options: WorkOptions<string, string> = {}) {
  const failing = new Set(values)
  const worker = startWorker(queue, { retry: { attempts: 1 }, ...options }, function chargeCard({ value }) {
    if (failing.has(String(value))) throw new Error(`the bank refuses ${value}`)
  })
  return { ...worker, failing }
}
