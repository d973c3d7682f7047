/** The saturating load of `stability.ts`: producers with fsync durability, a consumer group and queue workers. */
import { setTimeout as sleep } from 'node:timers/promises'
import type { Tidemark } from '../../client/index.ts'
import { valuesOf } from './workload.ts'

export const RECORD_BYTES = 1024
const PRODUCERS = 16
const CONSUMERS = 2
const WORKERS = 2
const WORKER_CONCURRENCY = 200

/** Disk usage is at most the retained bytes plus what is written between two retention checks. */
const RETENTION = { 'retention.bytes': '64MiB', 'segment.bytes': '32MiB', 'file.delete.delay.ms': '0' }

/** A topic and its progress. The producers pause at `lagMax` unprocessed records, so that retention deletes none of those. */
export interface Flow {
  readonly topic: string
  readonly partitions: number
  readonly recordBytes: number
  readonly batchRecords: number
  readonly lagMax: number
  sent: number
  processed: number
}

export class StabilityLoad {
  readonly records: Flow = {
    topic: 'records',
    partitions: 24,
    recordBytes: RECORD_BYTES,
    batchRecords: 250,
    lagMax: 50_000,
    sent: 0,
    processed: 0,
  }
  readonly jobs: Flow = { topic: 'jobs', partitions: 6, recordBytes: 200, batchRecords: 50, lagMax: 10_000, sent: 0, processed: 0 }
  readonly #tm: Tidemark

  constructor(tm: Tidemark) {
    this.#tm = tm
  }

  async createTopics(): Promise<void> {
    for (const { topic, partitions } of [this.records, this.jobs])
      await this.#tm.admin.createTopic(topic, { partitions, replicas: 3, durability: 'fsync', configs: RETENTION })
  }

  /** Runs until `signal` aborts. Rejects if a client fails. */
  async run(signal: AbortSignal): Promise<void> {
    const { records, jobs } = this
    const times = (count: number, start: () => Promise<void>): Promise<void>[] => Array.from({ length: count }, start)
    await Promise.all([
      ...[records, jobs].flatMap((flow) => times(PRODUCERS, () => this.#produce(flow, signal))),
      ...times(CONSUMERS, () =>
        this.#tm.consumer(records.topic, { group: 'consumers', start: 'earliest', commit: { interval: '100ms' } }).run(
          () => {
            records.processed++
          },
          { signal },
        ),
      ),
      ...times(WORKERS, () =>
        this.#tm.queue(jobs.topic, { group: 'workers' }).work(
          () => {
            jobs.processed++
          },
          { concurrency: WORKER_CONCURRENCY, signal },
        ),
      ),
    ])
  }

  async #produce(flow: Flow, signal: AbortSignal): Promise<void> {
    const values = valuesOf(flow.recordBytes).slice(0, flow.batchRecords)
    while (!signal.aborted) {
      if (flow.sent - flow.processed >= flow.lagMax) {
        await sleep(10)
        continue
      }
      const partition = (flow.sent / flow.batchRecords) % flow.partitions
      const batch = values.map((value) => ({ partition, value }))
      flow.sent += batch.length
      await this.#tm.producer().send(flow.topic, batch)
    }
  }
}
