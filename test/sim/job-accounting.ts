/**
 * A simulation workload that checks a queue's job counters while nodes fail. Retention, compaction or a purge removes jobs, the topic gains
 * a partition, one key builds up a backlog, and some jobs crash their workers.
 *
 * Invariants at the end of the run:
 * - Every job is counted exactly once, as completed, dead-lettered, purged, expired or compacted.
 * - If a job was neither processed nor dead-lettered, it was purged, it exceeded `jobs.retention.ms`, or its record was deleted. With
 *   `retention.hold.unfinished`, there is no such job.
 * - A job is dead-lettered only if it failed or crashed its worker itself.
 * - With key ordering, the jobs of a key succeed in offset order.
 */
// Preloaded for the complete purge, because loading a module takes real time.
import type { NodeConfig } from '../../broker/config/node-config.ts'
import type { Partition } from '../../broker/partitions/partition.ts'
import type { Job } from '../../client/queue/types.ts'
import { type RecordView, readRecords } from '../../protocol/records/batch-reader.ts'
import { DEAD_HEADERS, deadLetterTopic } from '../../protocol/jobs/dead-letters.ts'
import { between, type Chance, streamOf } from '../support/random.ts'
import { SIM_CONFIG, type SimClient, type SimCluster } from './cluster.ts'
import { batchesOf } from './recovery-checks.ts'

const QUEUE = { topic: 'jobs', group: 'accountants' }
const POISON_MAX = 2

/**
 * Node settings for this workload. Retention and compaction run frequently. The limit on tracked jobs is so low that the jobs of the most
 * frequent key overflow into a backlog.
 */
export const ACCOUNTING_CONFIG: Partial<NodeConfig> = {
  retentionCheckMs: 300,
  compactionCheckMs: 300,
  queues: { ...SIM_CONFIG.queues, unfinished: 16 },
}

const VARIANTS = {
  retention: { 'retention.ms': '1s', 'retention.hold.unfinished': 'false' },
  compaction: { 'cleanup.policy': 'compact', 'min.cleanable.dirty.ratio': '0' },
  hold: { 'retention.ms': '1s', 'retention.hold.unfinished': 'true' },
  purge: {},
  'job retention': { 'jobs.retention.ms': '1s', 'jobs.late.settlement': 'true' },
  'complete purge': { 'jobs.late.settlement': 'true' },
} as const

type Variant = keyof typeof VARIANTS

export class JobAccounting {
  readonly #cluster: SimCluster
  readonly #chance: Chance
  readonly #variant: Variant
  readonly #ordering: 'none' | 'key'
  readonly #client: SimClient
  /** `partition@offset` of jobs whose handler has returned. */
  readonly #processed = new Set<string>()
  /** The highest offset of a successful job, by partition and key. */
  readonly #newest = new Map<string, number>()
  #sendingCount = 0
  #poisonCount = 0
  #workerCount = 0
  #isStopped = false

  constructor(cluster: SimCluster) {
    const number = Math.floor(cluster.seed / 8)
    this.#cluster = cluster
    this.#chance = streamOf(cluster.seed, 'accounting')
    this.#variant = Object.keys(VARIANTS)[number % 8 < 6 ? number % 8 : number % 4] as Variant
    this.#ordering = number % 3 === 2 ? 'none' : 'key'
    this.#client = cluster.openClient('dispatcher')
  }

  async start(): Promise<void> {
    const cluster = this.#cluster
    const { admin } = this.#client.tm
    const configs = { 'segment.ms': '1s', ...VARIANTS[this.#variant] }
    await cluster.run(admin.createTopic(QUEUE.topic, { partitions: 1, replicas: 3, configs }))
    // Use the default retention, so that the dead letters still exist at the end of the run.
    await cluster.run(admin.createTopic(deadLetterTopic(QUEUE.topic, QUEUE.group), { partitions: 1, replicas: 3 }))
    this.#hire()
    this.#hire()
    while ((await cluster.run(admin.queues.describe(QUEUE))).length === 0) await cluster.advance(100)
    this.#produce()
    this.#attempt(between(this.#chance, 200, 2000), () => admin.growTopic(QUEUE.topic, 2, { force: true }))
    if (this.#variant === 'purge') this.#attempt(between(this.#chance, 1000, 3000), () => admin.queues.purge(QUEUE))
    if (this.#variant === 'complete purge') this.#attempt(between(this.#chance, 1000, 3000), () => admin.queues.purgeCompletely(QUEUE))
  }

  stop(): void {
    this.#isStopped = true
  }

  /** Returns a description of the unfinished work, if there is any. Otherwise runs the final checks and returns undefined. */
  async unfinished(): Promise<string | undefined> {
    if (this.#sendingCount > 0) return `${this.#sendingCount} requests are under way`
    const queues = await this.#client.tm.admin.queues.describe(QUEUE)
    const letters = await this.#letters()
    const partitions = [...(this.#cluster.image.topics.get(QUEUE.topic)?.partitions.keys() ?? [])]
    const checks: (() => Promise<void>)[] = []
    for (const partition of partitions) {
      const queue = queues.find((one) => one.partition === partition)
      const endOffset = this.#leading(QUEUE.topic, partition)?.highWatermark
      if (queue === undefined || Number(queue.startOffset) !== endOffset)
        return `${QUEUE.topic}-${partition} is done up to ${queue?.startOffset}, and ends at ${endOffset}: ${queue?.ready} ready, ${queue?.leased} leased`
      checks.push(() => this.#check(partition, endOffset, queue, letters))
    }
    for (const check of checks) await check()
    return undefined
  }

  async #check(
    partition: number,
    endOffset: number,
    {
      completed,
      deadLettered,
      purged,
      expired,
      compacted,
    }: Record<'completed' | 'deadLettered' | 'purged' | 'expired' | 'compacted', number>,
    letters: ReadonlyMap<string, string>,
  ): Promise<void> {
    const totals = JSON.stringify({ completed, deadLettered, purged, expired, compacted })
    const must = (holds: boolean, what: string): void => {
      if (!holds) this.#cluster.oracles.broke(`accounting (${this.#variant}): ${QUEUE.topic}-${partition} ${what}; totals ${totals}`)
    }
    this.#cluster.trace.say('dispatcher', `accounted ${this.#variant} ${this.#ordering} ${totals}`)
    const offsets = Array.from({ length: endOffset }, (_, offset) => offset)
    const processed = offsets.filter((offset) => this.#processed.has(`${partition}@${offset}`))
    const lettered = offsets.filter((offset) => letters.has(`${partition}@${offset}`))
    const missing = offsets.filter((offset) => !processed.includes(offset) && !lettered.includes(offset))
    must(completed + deadLettered + purged + expired + compacted === endOffset, `has ${endOffset} jobs`)
    must(completed <= processed.length, `has ${processed.length} processed jobs`)
    must(deadLettered <= lettered.length, `has ${lettered.length} dead letters`)
    must(expired === 0 || this.#variant.endsWith('retention'), 'has expired jobs')
    must(compacted === 0 || this.#variant === 'compaction', 'has compacted jobs')
    must(purged === 0 || this.#variant.endsWith('purge'), 'has purged jobs')
    for (const offset of lettered) must(letters.get(`${partition}@${offset}`) !== 'sound', `has a dead letter for the sound job ${offset}`)
    if (this.#variant.endsWith('purge') || this.#variant === 'job retention') return
    // A skipped job may still be in the log only if a later record has the same key. Replicas compact at different times, so the current
    // leader may still have a record that an earlier leader had removed.
    const records = await this.#read(QUEUE.topic, partition)
    for (const { offset, key } of records.filter((record) => missing.includes(record.offset))) {
      const isSuperseded = records.some((later) => later.offset > offset && String(later.key) === String(key))
      must(this.#variant === 'compaction' && isSuperseded, `still has the skipped job ${offset}`)
    }
  }

  #produce(): void {
    const producer = this.#client.tm.producer()
    const send = (): void => {
      if (this.#isStopped) return
      const luck = this.#chance()
      const isPoison = luck < 0.03 && this.#poisonCount++ < POISON_MAX
      const value = isPoison ? 'poison' : luck > 0.94 ? 'failing' : 'sound'
      const key = this.#chance() < 0.6 ? 'hot' : `key-${Math.floor(this.#chance() * 20)}`
      this.#attempt(0, () => producer.send(QUEUE.topic, { key, value }))
      this.#client.process.timers.after(this.#cluster.pace * between(this.#chance, 5, 60), send)
    }
    send()
  }

  /** Sends a request after `afterMs`, and counts it as pending until it ends. Errors are ignored, because faults may cause them. */
  #attempt(afterMs: number, request: () => Promise<unknown>): void {
    this.#sendingCount++
    const over = (): void => {
      this.#sendingCount--
    }
    this.#client.process.timers.after(afterMs, () => void request().then(over, over))
  }

  #hire(): void {
    const { tm, process } = this.#cluster.openClient(`clerk${this.#workerCount++}`)
    const handler = async (job: Job<Buffer, Buffer>, { signal }: { readonly signal: AbortSignal }): Promise<void> => {
      await new Promise<void>((resolve) => void process.timers.after(between(this.#chance, 0, 20), resolve))
      if (String(job.value) === 'failing') throw new Error('not this job')
      if (String(job.value) === 'sound') return signal.aborted ? undefined : this.#succeeded(job)
      process.kill()
      this.#cluster.time.after(100, () => this.#hire())
      await new Promise(() => {})
    }
    const options = { concurrency: 4, ordering: this.#ordering, lease: 1000 * this.#cluster.pace, retry: { attempts: 5, backoff: '100ms' } }
    tm.queue(QUEUE.topic, { group: QUEUE.group, start: 'latest' })
      .work(handler, options)
      .catch((error: unknown) => this.#cluster.oracles.broke(`accounting: a worker ended with ${String(error)}`))
  }

  #succeeded({ partition, offset, key }: Job<Buffer, Buffer>): void {
    const orderingKey = `${partition} ${String(key)}`
    const newest = this.#newest.get(orderingKey) ?? -1
    // The handler of a purged job keeps running, and no longer blocks its key.
    if (this.#ordering === 'key' && offset < newest && this.#variant !== 'complete purge')
      this.#cluster.oracles.broke(`accounting: ${orderingKey}: job ${offset} follows job ${newest}`)
    this.#newest.set(orderingKey, Number(offset))
    this.#processed.add(`${partition}@${offset}`)
  }

  /** The value of each dead letter, by `partition@offset` of its job. */
  async #letters(): Promise<ReadonlyMap<string, string>> {
    const records = await this.#read(deadLetterTopic(QUEUE.topic, QUEUE.group), 0)
    return new Map(
      records.map(({ headers, value }) => {
        const header = (wanted: string): string => String(headers.find(([name]) => name === wanted)?.[1])
        return [`${header(DEAD_HEADERS.partition)}@${header(DEAD_HEADERS.offset)}`, String(value)]
      }),
    )
  }

  async #read(topic: string, number: number): Promise<RecordView[]> {
    const partition = this.#leading(topic, number)
    if (partition === undefined) throw new Error(`nobody leads ${topic}-${number}`)
    const batches = await batchesOf(partition.log, partition.highWatermark)
    return (await Promise.all(batches.map((batch) => readRecords(batch)))).flat()
  }

  #leading(topic: string, partition: number): Partition | undefined {
    const leader = this.#cluster.leaderOf(topic, partition)
    return leader && this.#cluster.partitionOf(leader, topic, partition)
  }
}
