/**
 * Queue workers that use the real client in the simulated cluster. Some run a handler with `queue.work`; others use `queue.receive` and
 * settle their jobs explicitly. While nodes fail, the workers are slow at times, and are paused, killed and stopped.
 *
 * Invariants:
 * - A job is not delivered while another worker is processing it and has no reason to consider its lease lost.
 * - A job is not delivered after its acknowledgement succeeded.
 * - An acknowledgement does not succeed after the job was redelivered to another worker.
 * - With key ordering (every second queue run), a job is not delivered while an earlier job of its key is unfinished.
 * - With `ordering: 'latest'` or `limits.perKey`, no more jobs of a key run at once than allowed. Only `latest` may skip a job, and never the
 *   newest of its key.
 * - A job that is rejected or exhausts its attempts is finished only after it is in the dead-letter topic, unchanged.
 * - In the end, every job was processed or dead-lettered, and the queue reports all jobs as finished.
 */
import { Reject } from '../../client/queue/reject.ts'
import type { Queue } from '../../client/queue/queue.ts'
import type { Job } from '../../client/queue/types.ts'
import { readRecords, splitBatches } from '../../protocol/records/batch-reader.ts'
import { DEAD_HEADERS, deadLetterTopic } from '../../protocol/jobs/dead-letters.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { Ordering } from '../../protocol/jobs/queue-policy.ts'
import { between, type Chance, pick, streamOf } from '../support/random.ts'
import type { SimClient, SimCluster } from './cluster.ts'
import { batchesOf } from './recovery-checks.ts'

const GROUP = 'crew'
const WORKERS_MAX = 5
/** Lease duration, just above the minimum of 1 s. A run with production timeouts multiplies it by `SimCluster.pace`. */
const LEASE_MS = 1500
/** Handler concurrency, and the number of jobs received at once. */
const AT_ONCE = 3
const ATTEMPTS = 4
const PER_KEY = 2
/** Time that a worker is given after a pause to detect that its leases have expired. */
const AWAKE_MS = 500

/** Errors that are expected when the lease was lost or no node was reachable. */
const EXPECTED: ReadonlySet<string> = new Set(['INVALID_RECORD_STATE', 'REQUEST_TIMED_OUT', 'CLOSED'])

type AnyJob = Pick<Job<Buffer, Buffer>, 'topic' | 'partition' | 'offset' | 'attempt' | 'key' | 'value'>
type Place = Pick<AnyJob, 'topic' | 'partition'> & { readonly offset: bigint | number }

/** A record in the dead-letter topic. If a job has several, only the first is used. */
interface Letter {
  readonly offset: number
  readonly value: string
}

/** Checks the deliveries and the responses that workers receive. */
class JobChecks {
  readonly #broke: (what: string) => void
  /** Returns the current end offset of a dead-letter partition. Undefined for an unordered queue. */
  readonly #lettersEnd: ((partition: number) => number) | undefined
  readonly #holders = new Map<string, { readonly worker: string; readonly attempt: number; readonly believes: () => boolean }[]>()
  readonly #acknowledged = new Set<string>()
  /**
   * For each job, the number of retries that the cluster has confirmed. The job's attempt number cannot be used for this, because an
   * expired lease may not count as an attempt.
   */
  readonly #failures = new Map<string, number>()
  readonly #worked = new Set<string>()
  readonly #values = new Map<string, string>()
  /** Delivered offsets, by partition and key. */
  readonly #ofKey = new Map<string, Set<number>>()
  /** Jobs that must have been dead-lettered. The job's record in the dead-letter topic must have an offset below the mapped value. */
  readonly #givenUp = new Map<string, number>()

  /** The maximum number of running jobs of a key. */
  readonly #perKey: number
  /** For each partition and key, a function per delivery that returns whether the job is still running. */
  readonly #running = new Map<string, (() => boolean)[]>()

  constructor(broke: (what: string) => void, lettersEnd: ((partition: number) => number) | undefined, perKey: number) {
    this.#perKey = perKey
    this.#broke = broke
    this.#lettersEnd = lettersEnd
  }

  /**
   * Checks and records the delivery of a job to a worker. `believes` returns whether the worker is still processing the job and considers
   * its lease valid.
   */
  given(worker: string, job: AnyJob, believes: () => boolean): void {
    const name = nameOf(job)
    if (this.#acknowledged.has(name)) this.#broke(`${name} was acknowledged, and ${worker} gets it`)
    const holders = (this.#holders.get(name) ?? []).filter((one) => one.believes())
    for (const other of holders)
      this.#broke(`${name} is with ${other.worker} (attempt ${other.attempt}), and ${worker} gets it (attempt ${job.attempt})`)
    this.#holders.set(name, [...(this.#holders.get(name) ?? []), { worker, attempt: job.attempt, believes }])
    this.#values.set(name, String(job.value))
    if ((this.#failures.get(name) ?? 0) >= ATTEMPTS) this.#broke(`${name} is delivered after ${ATTEMPTS} failed attempts`)
    const key = `${job.partition} ${String(job.key)}`
    const running = this.#running.get(key)?.filter((isRunning) => isRunning()) ?? []
    if (running.length >= this.#perKey) this.#broke(`${name} is delivered while ${running.length} jobs of its key are running`)
    this.#running.set(key, [...running, believes])
    if (this.#lettersEnd !== undefined) this.#checkOrder(name, job, this.#lettersEnd(job.partition))
  }

  #checkOrder(name: string, job: AnyJob, lettersEnd: number): void {
    const key = `${job.topic}-${job.partition} ${String(job.key)}`
    const offsets = this.#ofKey.get(key) ?? new Set()
    this.#ofKey.set(key, offsets)
    const own = Number(job.offset)
    for (const offset of offsets) {
      const other = nameOf({ ...job, offset })
      if (offset > own) this.#broke(`${other} was handed out while ${name}, which comes before it by its key, was not done`)
      if (offset >= own) continue
      if (this.#holders.get(other)?.some((one) => one.believes()) === true)
        this.#broke(`${name} is handed out while somebody is at work on ${other}, which comes before it by its key`)
      if (!this.#worked.has(other) && !this.#givenUp.has(other)) this.#givenUp.set(other, lettersEnd)
    }
    offsets.add(own)
  }

  worked(job: AnyJob): void {
    this.#worked.add(nameOf(job))
  }

  acknowledged(worker: string, job: AnyJob): void {
    const name = nameOf(job)
    const later = this.#holders.get(name)?.find(({ attempt }) => attempt > job.attempt)
    if (later !== undefined) this.#broke(`${name} was given to ${later.worker}, and after that ${worker} is told that it has done it`)
    this.#acknowledged.add(name)
  }

  retried(job: AnyJob): void {
    const count = (this.#failures.get(nameOf(job)) ?? 0) + 1
    this.#failures.set(nameOf(job), count)
    if (count === ATTEMPTS) this.gaveUp(job)
  }

  /** Records that the cluster has confirmed a job's rejection or last retry, so the job must be dead-lettered. */
  gaveUp(job: AnyJob): void {
    this.#givenUp.set(nameOf(job), Number.POSITIVE_INFINITY)
  }

  /** Checks that the jobs at `offsets` were processed or dead-lettered. */
  checkWorked(topic: string, partition: number, offsets: Iterable<number>, letters: ReadonlyMap<string, Letter>): void {
    for (const offset of offsets) {
      const name = nameOf({ topic, partition, offset })
      if (!this.#worked.has(name) && !letters.has(name)) this.#broke(`${name} is done, and nobody has worked on it`)
    }
  }

  checkLetters(letters: ReadonlyMap<string, Letter>): void {
    for (const [name, end] of this.#givenUp)
      if ((letters.get(name)?.offset ?? Number.POSITIVE_INFINITY) >= end)
        this.#broke(`${name} was given up, and counted as done before it was a dead letter`)
    for (const [name, { value }] of letters)
      if (value !== (this.#values.get(name) ?? value)) this.#broke(`the dead letter of ${name} has ${value}`)
  }
}

function nameOf({ topic, partition, offset }: Place): string {
  return `${topic}-${partition}@${offset}`
}

class SimWorker {
  readonly name: string
  isGone = false
  readonly #cluster: SimCluster
  readonly #client: SimClient
  readonly #checks: JobChecks
  readonly #chance: Chance
  readonly #stop = new AbortController()
  readonly #policy: QueueWorkload['policy']
  #awakeMs = 0

  constructor(cluster: SimCluster, checks: JobChecks, name: string, { topic, policy }: Pick<QueueWorkload, 'topic' | 'policy'>) {
    this.name = name
    this.#policy = policy
    this.#cluster = cluster
    this.#checks = checks
    this.#chance = streamOf(cluster.seed, name)
    this.#client = cluster.openClient(name, 1 + Math.floor(this.#chance() * cluster.nodes.length))
    const queue = this.#client.tm.queue(topic, { group: GROUP })
    const working = this.#chance() < 0.6 ? this.#work(queue) : this.#receive(queue)
    working.then(
      () => (this.isGone = true),
      (error: unknown) => this.#failed('its work', error),
    )
  }

  /** Suspends the worker's process for `ms`, like SIGSTOP. */
  pause(ms: number): void {
    const { process } = this.#client
    if (process.isPaused) return
    process.pause()
    this.#cluster.time.after(ms, () => {
      this.#awakeMs = this.#cluster.time.nowMs + AWAKE_MS
      process.resume()
    })
  }

  kill(): void {
    this.isGone = true
    this.#client.process.kill()
  }

  /** Shuts the worker down gracefully, as on SIGTERM. */
  stop(): void {
    this.#stop.abort()
  }

  #work(queue: Queue<Buffer, Buffer>): Promise<void> {
    const handler = async (job: AnyJob, { signal }: { readonly signal: AbortSignal }): Promise<void> => {
      let isAtWork = true
      this.#checks.given(this.name, job, () => isAtWork && !signal.aborted && this.#isAwake)
      await this.#pass(this.#workMs())
      isAtWork = false
      const luck = this.#chance()
      if (luck < 0.03) throw new Reject('never')
      if (luck < 0.13) throw new Error('not this time')
      if (!signal.aborted) this.#checks.worked(job)
    }
    return queue.work(handler, {
      concurrency: AT_ONCE,
      ...this.#policy,
      lease: this.#leaseMs,
      retry: { attempts: ATTEMPTS, backoff: '50ms', backoffMax: '1s' },
      closeTimeout: '1s',
      signal: this.#stop.signal,
      onError: (error, job) => this.#failed(nameOf(job), error),
    })
  }

  async #receive(queue: Queue<Buffer, Buffer>): Promise<void> {
    const options = { max: AT_ONCE, ...this.#policy, lease: this.#leaseMs, attempts: ATTEMPTS }
    for await (const job of queue.receive(options)) {
      this.#checks.given(this.name, job, () => false)
      await this.#pass(this.#workMs())
      try {
        const luck = this.#chance()
        if (luck < 0.13) {
          await (luck < 0.03 ? job.reject('never') : job.retry({ after: '50ms' }))
          if (luck < 0.03) this.#checks.gaveUp(job)
          else this.#checks.retried(job)
        } else {
          this.#checks.worked(job)
          await job.ack()
          this.#checks.acknowledged(this.name, job)
        }
      } catch (error) {
        this.#failed(nameOf(job), error)
      }
      if (this.#stop.signal.aborted) return
    }
  }

  get #isAwake(): boolean {
    const { process } = this.#client
    return process.isAlive && !process.isPaused && this.#cluster.time.nowMs >= this.#awakeMs
  }

  get #leaseMs(): number {
    return LEASE_MS * this.#cluster.pace
  }

  /**
   * Draws the processing time of a job, which is usually short but sometimes exceeds the lease. Long jobs are rarer with key ordering,
   * where they block other jobs.
   */
  #workMs(): number {
    const isLong = this.#chance() < (this.#policy.ordering === 'key' || this.#policy.limits !== undefined ? 0.01 : 0.05)
    return between(this.#chance, 0, isLong ? 2 * this.#leaseMs : 50)
  }

  #pass(ms: number): Promise<void> {
    return new Promise((resolve) => void this.#client.process.timers.after(ms, resolve))
  }

  #failed(what: string, error: unknown): void {
    const text = `${what} ended with ${error instanceof Error ? error.message : String(error)}`
    this.#cluster.trace.say(this.name, text)
    if (TidemarkError.is(error) && !EXPECTED.has(error.code)) this.#cluster.oracles.broke(`${this.name}: ${text}`)
  }
}

export class QueueWorkload {
  readonly topic: string
  readonly policy: { readonly ordering: Ordering; readonly limits?: { readonly perKey: number } }
  readonly #checks: JobChecks
  readonly #cluster: SimCluster
  readonly #chance: Chance
  #workers: SimWorker[] = []
  #count = 0
  #isStopped = false

  constructor(cluster: SimCluster, chance: Chance, topic: string) {
    this.#cluster = cluster
    this.#chance = chance
    this.topic = topic
    const ordering = cluster.seed % 8 === 1 ? 'key' : cluster.seed % 16 === 3 ? 'latest' : 'none'
    this.policy = { ordering, ...(cluster.seed % 16 === 11 && { limits: { perKey: PER_KEY } }) }
    const perKey = ordering === 'latest' ? 1 : (this.policy.limits?.perKey ?? Number.POSITIVE_INFINITY)
    const lettersEnd = (partition: number): number => {
      const topicId = cluster.oracles.topicIds.get(deadLetterTopic(topic, GROUP))
      return topicId === undefined ? 0 : cluster.oracles.committed(topicId, partition)
    }
    this.#checks = new JobChecks((what) => cluster.oracles.broke(`queue: ${what}`), ordering === 'key' ? lettersEnd : undefined, perKey)
  }

  start(): void {
    for (let count = 0; count < 3; count++) this.#add()
    const again = (): void => {
      if (this.#isStopped) return
      this.#act()
      this.#cluster.time.after(this.#cluster.pace * between(this.#chance, 200, 2000), again)
    }
    this.#cluster.time.after(1000, again)
  }

  /** Stops injecting faults into the workers. Also starts a new worker, because all existing ones may be shutting down. */
  stop(): void {
    this.#isStopped = true
    this.#hire()
  }

  /** Returns a description of the unfinished jobs, if there are any. Otherwise runs the final checks and returns undefined. */
  async unfinished(): Promise<string | undefined> {
    const { topic } = this
    const ends: number[] = []
    const queues = await this.#cluster.openClient().tm.admin.queues.describe({ topic, group: GROUP })
    for (const partition of this.#cluster.image.topics.get(topic)?.partitions.keys() ?? []) {
      const leader = this.#cluster.leaderOf(topic, partition)
      const endOffset = leader && this.#cluster.partitionOf(leader, topic, partition)?.highWatermark
      const startOffset = Number(queues.find((one) => one.partition === partition)?.startOffset ?? 0n)
      if (startOffset !== endOffset) return `${topic}-${partition} is done up to ${startOffset}, and ends at ${endOffset}`
      ends.push(endOffset)
    }
    const letters = await this.#letters()
    for (const [partition, endOffset] of ends.entries())
      this.#checks.checkWorked(topic, partition, await this.#requiredOffsets(partition, endOffset), letters)
    this.#checks.checkLetters(letters)
    return undefined
  }

  /** The offsets of the jobs that must have run: all of them, or with `ordering: 'latest'` the newest of each key. */
  async #requiredOffsets(number: number, endOffset: number): Promise<Iterable<number>> {
    if (this.policy.ordering !== 'latest') return Array(endOffset).keys()
    const leader = this.#cluster.leaderOf(this.topic, number)
    const partition = leader && this.#cluster.partitionOf(leader, this.topic, number)
    if (partition === undefined) throw new Error(`${this.topic}-${number} has no leader`)
    const records = await Promise.all((await batchesOf(partition.records, endOffset)).map((batch) => readRecords(batch)))
    return new Map(records.flat().map(({ key, offset }) => [key?.toString() ?? offset, offset])).values()
  }

  /** Reads the dead-letter topic. Returns the first record for each job, keyed by the job's `topic-partition@offset`. */
  async #letters(): Promise<ReadonlyMap<string, Letter>> {
    const letters = new Map<string, Letter>()
    const dead = deadLetterTopic(this.topic, GROUP)
    for (const number of this.#cluster.image.topics.get(dead)?.partitions.keys() ?? []) {
      const leader = this.#cluster.leaderOf(dead, number)
      const partition = leader && this.#cluster.partitionOf(leader, dead, number)
      if (partition === undefined) throw new Error(`nobody leads ${dead}-${number}`)
      const { log, highWatermark } = partition
      for (let next = log.logStartOffset; next < highWatermark;)
        for (const batch of (await log.read(next, 1 << 20, highWatermark)).flatMap(splitBatches))
          for (const { offset, headers, value } of await readRecords(batch)) {
            next = offset + 1
            const of = new Map(headers.map(([name, data]) => [name, String(data)]))
            const [topic = '', from, at] = [DEAD_HEADERS.topic, DEAD_HEADERS.partition, DEAD_HEADERS.offset].map((name) => of.get(name))
            const name = nameOf({ topic, partition: Number(from), offset: Number(at) })
            if (!letters.has(name)) letters.set(name, { offset, value: String(value) })
          }
    }
    return letters
  }

  #act(): void {
    const chance = this.#chance()
    const worker = pick(this.#chance, this.#workers)
    if (chance < 0.25) worker.pause(this.#cluster.pace * between(this.#chance, 100, this.#chance() < 0.5 ? 5000 : 500))
    else if (chance < 0.4) worker.kill()
    else if (chance < 0.5) worker.stop()
    else if (chance < 0.8) this.#add()
    this.#workers = this.#workers.filter(({ isGone }) => !isGone)
    if (this.#workers.length === 0) this.#add()
  }

  #add(): void {
    if (this.#workers.length < WORKERS_MAX) this.#hire()
  }

  #hire(): void {
    this.#workers.push(new SimWorker(this.#cluster, this.#checks, `w${this.#count++}`, this))
  }
}
