/** Helpers for the tests of queue workers. All queues have the group `g`. */
import { beforeAll, onTestFinished } from 'vitest'
import type { Deployment, Topology } from '../topologies.ts'

export const times = <Item>(length: number, itemAt: (at: number) => Item): Item[] => Array.from({ length }, (_, at) => itemAt(at))

/** Starts a worker, which is stopped at the end of the test. Returns a function that stops it earlier. */
export function start(work: (signal: AbortSignal) => Promise<void>): () => Promise<void> {
  const controller = new AbortController()
  const ended = work(controller.signal)
  const stop = (): Promise<void> => {
    controller.abort()
    return ended
  }
  onTestFinished(stop)
  return stop
}

/** Deploys one cluster for the tests of a `describe` block. */
export function sharedCluster(deploy: Topology['deploy']) {
  let cluster: Deployment
  beforeAll(async () => {
    cluster = await deploy({ shared: true })
    return () => cluster.close()
  })
  const send = (topic: string, values: readonly string[], partitions = 1) => {
    const records = values.map((value, at) => ({ value, partition: at % partitions }))
    return cluster.tm.producer().send(topic, records)
  }
  return {
    cluster: () => cluster,
    send,
    queue: (topic: string) => cluster.tm.queue(topic, { group: 'g' }),
    fill: async (topic: string, values: readonly string[], partitions = 1) => {
      await cluster.createTopic(topic, { partitions })
      if (values.length > 0) await send(topic, values, partitions)
    },
    totals: async (topic: string) => {
      const partitions = await cluster.tm.admin.queues.describe({ topic, group: 'g' })
      const names = ['ready', 'leased', 'completed', 'failed', 'deadLettered', 'cancelled'] as const
      return {
        ...Object.fromEntries(names.map((name) => [name, partitions.reduce((sum, one) => sum + one[name], 0)])),
        warnings: partitions.flatMap(({ warnings }) => warnings.map(({ code }) => code)),
      }
    },
  }
}
