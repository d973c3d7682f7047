/**
 * The clients of a run with a lasting fault. They connect before the fault begins, and use every partition, a consumer group, a queue, a
 * schedule, and the HTTP API of the nodes.
 */
import type { Tidemark } from '../../../client/connect.ts'
import type { SimCluster } from '../cluster.ts'
import type { History } from '../history.ts'
import type { SimNode } from '../node.ts'
import { openQueue, textTopic } from '../pipelines/jobs/outcome.ts'
import { reasonOf } from '../trace.ts'
import type { SimHttp } from './http.ts'
import { Progress } from './progress.ts'

export const ORDERS = 'orders'
export const JOBS = 'jobs'
/** The topic of the HTTP writes and the schedule. */
const EVENTS = 'events'
/** The queue of the jobs that are added over HTTP. */
const MAILS = 'mails'

const PARTITIONS = [0, 1, 2]
const DELAY_MS = 5000
/** The allowed error of timestamps and due times. */
const TIME_TOLERANCE_MS = 1500

export interface WorkloadParts {
  readonly cluster: SimCluster
  readonly history: History
  readonly http: SimHttp
  /** Records a violation. Only the first of each kind is reported. */
  readonly report: (kind: string, message: string) => void
}

export async function createTopics(cluster: SimCluster): Promise<void> {
  const { admin } = cluster.openClient('admin').tm
  for (const topic of [ORDERS, JOBS, EVENTS, MAILS]) await cluster.run(admin.createTopic(topic, { partitions: topic === MAILS ? 1 : 3 }))
}

export class Workload {
  readonly progress: Progress
  readonly #parts: WorkloadParts
  /** When each HTTP write was sent, by value. */
  readonly #sentMs = new Map<string, number>()
  #count = 0
  isPaused = false

  constructor(parts: WorkloadParts) {
    this.#parts = parts
    this.progress = new Progress(parts.cluster.time)
  }

  /** Starts the clients of the library. Each tries node `first` first when it connects. */
  async start(first: number): Promise<void> {
    const { cluster } = this.#parts
    const open = (name: string): Tidemark => cluster.openClient(name, first).tm
    this.#produce(open('producer'))
    this.#consume(open('member'))
    this.#runJobs(open('submitter'), open('worker'))
    const reader = open('reader')
    await cluster.run(reader.admin.schedules.create('tick', { cron: '* * * * * *', to: EVENTS, value: 'tick' }))
    this.#every(1000, (id) => this.progress.begin('schedule', id, 'tick'))
    this.#readEvents(reader)
  }

  /** Starts writing records, delayed records and jobs that expire through the HTTP API of a node. */
  startHttp(node: SimNode): void {
    const { cluster, http } = this.#parts
    const stream = `through node ${node.nodeId}`
    const post = (path: string, body: { readonly value: string } & Record<string, string>, accepted: () => void): void => {
      this.#sentMs.set(body.value, cluster.time.nowMs)
      void http.request(node, path, body).then(({ status, text }) => {
        if (status === 200) accepted()
        else cluster.trace.say('http', `${path} ${stream}: ${status} ${text.trim()}`)
      })
    }
    this.#every(500, (id) => {
      this.progress.begin('HTTP write', id, stream)
      post(`/topics/${EVENTS}/records`, { value: `now ${id} ${stream}` }, () => this.progress.endStream('HTTP write', stream))
    })
    this.#every(4000, (id) => {
      const [later, mail] = [`later ${id} ${stream}`, `mail ${id} ${stream}`]
      // The record or job can arrive before the response does.
      const expect = (kind: 'delay' | 'HTTP job', value: string, afterMs: number) => (): void => {
        if (this.#sentMs.has(value)) this.progress.begin(kind, value, stream, cluster.time.nowMs + afterMs)
      }
      post(`/topics/${EVENTS}/records`, { value: later, delay: `${DELAY_MS}ms` }, expect('delay', later, DELAY_MS))
      post(`/queues/${MAILS}/add`, { value: mail, group: 'g', expires: '30m' }, expect('HTTP job', mail, 0))
    })
  }

  /** Begins no new operations until `isPaused` is reset, and waits for the others to end. */
  async drain(timeoutMs: number): Promise<void> {
    const { cluster } = this.#parts
    this.isPaused = true
    for (const untilMs = cluster.time.nowMs + timeoutMs; !this.progress.isIdle && cluster.time.nowMs < untilMs;) await cluster.advance(500)
  }

  #produce(tm: Tidemark): void {
    const { cluster, history } = this.#parts
    const producer = tm.producer({ deliveryTimeout: '10m' })
    for (const partition of PARTITIONS)
      this.#every(250, async (value) => {
        const sent = history.sending('producer', ORDERS, String(partition), value)
        for (const kind of ['write', 'read'] as const) this.progress.begin(kind, value, `${ORDERS}-${partition}`)
        const { offset } = await producer.send(ORDERS, { partition, value })
        cluster.oracles.attempt(() => history.acknowledged(sent, partition, Number(offset)))
        this.progress.end('write', value)
      })
  }

  #consume(tm: Tidemark): void {
    const { cluster, history } = this.#parts
    const consumer = tm.consumer(textTopic(ORDERS), { group: 'billing', start: 'earliest', stallTimeout: false })
    const running = consumer.run(({ partition, offset, value }) => {
      cluster.oracles.attempt(() => history.read(ORDERS, partition, Number(offset), String(value)))
      this.progress.end('read', String(value))
    })
    this.#watch('the consumer', running)
    this.#every(2000, (id) => {
      this.progress.begin('commit', id, 'group billing')
      consumer.commit().then(
        () => this.progress.endStream('commit', 'group billing'),
        (error: unknown) => cluster.trace.say('member', `commit failed: ${reasonOf(error)}`),
      )
    })
  }

  #runJobs(submitter: Tidemark, worker: Tidemark): void {
    const options = { concurrency: 8, onError() {} } as const
    const working = openQueue(worker, JOBS).work(({ value }) => (this.progress.end('job', String(value)), 'done'), options)
    this.#watch('the worker', working)
    const mailing = worker.queue(MAILS, { group: 'g' }).work(({ value }) => this.#arrived('HTTP job', String(value)), options)
    this.#watch('the worker', mailing)
    const producer = submitter.producer({ deliveryTimeout: '10m' })
    for (const partition of PARTITIONS)
      this.#every(1000, async (value) => {
        this.progress.begin('job', value, `${JOBS}-${partition}`)
        await producer.send(JOBS, { partition, value })
      })
    const queue = openQueue(submitter, JOBS)
    this.#every(2000, (value) => {
      const added = queue.add(value, { expires: '1h' })
      this.progress.begin('job', value, 'with an expiry time')
      this.#watch('adding a job', added)
    })
  }

  #readEvents(tm: Tidemark): void {
    const { cluster, report } = this.#parts
    const startMs = cluster.time.nowMs
    const read = async (): Promise<void> => {
      for await (const { value, timestamp } of tm.consumer(textTopic(EVENTS), { start: 'earliest', stallTimeout: false })) {
        const text = String(value)
        const { nowMs } = cluster.time
        // The timestamp of a schedule's run is its due time.
        const sentMs = this.#sentMs.get(text) ?? Math.max(timestamp, startMs)
        if (timestamp < sentMs - TIME_TOLERANCE_MS || timestamp > nowMs + TIME_TOLERANCE_MS)
          report('timestamp', `the timestamp of "${text}" is off by ${Math.round((timestamp - nowMs) / 1000)} s`)
        if (text === 'tick') {
          this.progress.begin('schedule', `at ${timestamp}`, 'tick', sentMs)
          this.progress.endStream('schedule', 'tick')
        }
        if (!text.startsWith('later')) continue
        if (nowMs < sentMs + DELAY_MS - TIME_TOLERANCE_MS)
          report('early', `"${text}" has a delay of ${DELAY_MS} ms and arrived after ${Math.round(nowMs - sentMs)} ms`)
        this.#arrived('delay', text)
      }
    }
    this.#watch('the reader', read())
  }

  #arrived(kind: 'delay' | 'HTTP job', value: string): void {
    this.#sentMs.delete(value)
    this.progress.end(kind, value)
  }

  /** Calls `begin` periodically with a unique id. */
  #every(periodMs: number, begin: (id: string) => void | Promise<void>): void {
    const { timers, chance } = this.#parts.cluster.openProcess('timer')
    const run = (): void => {
      if (!this.isPaused) this.#watch('a send', Promise.resolve(begin(String(++this.#count))))
    }
    timers.after(chance() * periodMs, () => timers.every(periodMs, run))
  }

  #watch(what: string, work: Promise<unknown>): void {
    work.catch((error: unknown) => this.#parts.report(what, `${what} failed: ${reasonOf(error)}`))
  }
}
