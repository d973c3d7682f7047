/** A shared deployment for the tests of job results, and a queue with a new topic for each test. */
import { beforeAll, onTestFinished } from 'vitest'
import { json, type WorkOptions } from '../../../client/index.ts'
import type { JobHandler } from '../../../client/queue/types.ts'
import type { Deployment, Topology } from '../topologies.ts'

let topicCount = 0

export function shareCluster({ deploy }: Topology): () => Deployment {
  let cluster: Deployment
  beforeAll(async () => {
    cluster = await deploy({ shared: true, settings: { retentionCheckMs: 200 } })
    return () => cluster.close()
  })
  return () => cluster
}

export async function newQueue(cluster: Deployment, partitions = 1) {
  const topic = `jobs-${++topicCount}`
  await cluster.createTopic(topic, { partitions })
  const { tm } = cluster
  const queue = tm.queue(topic, { group: 'g', results: json() })
  const resultsTopic = `${topic}.g.results`
  return {
    topic,
    resultsTopic,
    queue,
    send: (value: string, key?: string) => tm.producer().send(topic, { value, key }),
    /** Starts a worker, which stops with the test or when the returned function is called. */
    work(handler: JobHandler<Buffer, Buffer>, options: WorkOptions<Buffer, Buffer> = {}): () => Promise<void> {
      const abort = new AbortController()
      const working = queue.work(handler, { closeTimeout: 0, ...options, signal: abort.signal })
      const stop = (): Promise<void> => {
        abort.abort()
        return working
      }
      onTestFinished(stop)
      return stop
    },
    /** The number of outcomes in the results topic. */
    async archivedCount(): Promise<number> {
      const partitions = await cluster.admin.admin.offsets(resultsTopic).catch(() => [])
      return partitions.reduce((sum, { highWatermark }) => sum + Number(highWatermark), 0)
    },
  }
}

/** Resolves with the signal's reason when it aborts. */
export function aborted(signal: AbortSignal): Promise<unknown> {
  return new Promise((resolve) => signal.addEventListener('abort', () => resolve(signal.reason)))
}
