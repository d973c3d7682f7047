/**
 * Sends and processes jobs with a Node.js client library in a child process. This file is also that process: `node queue-client.ts
 * <library> <port>`. There are 100 workers with up to ten jobs each, and every job is acknowledged. The `-add` and `-round-trip` variants
 * have one job in flight instead.
 */
import { valuesOf } from '../workload.ts'
import { forkCalls, serveCalls } from './child-calls.ts'

const WORKERS = 100
const JOBS_EACH = 10
const SEND_AT_ONCE = 1000
const JOB_BYTES = 200
/** The request timeout. It is long because NATS blocks all requests while it waits for the disk. */
const TIMEOUT_MS = 60_000

/** Creates a queue, and resolves when `count` jobs are done: with their duration in ms, if it excludes the set-up. */
type Run = (queue: string, count: number) => Promise<unknown>

const [VALUE = Buffer.alloc(0)] = valuesOf(JOB_BYTES)

/** Sends `count` jobs in sequential batches of `SEND_AT_ONCE`. */
async function sendAll(count: number, send: (count: number) => Promise<unknown>): Promise<void> {
  for (let sent = 0; sent < count; sent += SEND_AT_ONCE) await send(Math.min(SEND_AT_ONCE, count - sent))
}

/** Creates a countdown latch: `all` resolves when `done` has been called `count` times. `check` throws after more calls. */
function countdown(count: number): { readonly all: Promise<void>; done(): void; check(): void } {
  const { promise, resolve } = Promise.withResolvers<void>()
  let left = count
  const check = (): void => {
    if (left < 0) throw new Error(`${-left} duplicates have run`)
  }
  return {
    all: promise,
    done: () => {
      if (--left === 0) resolve()
    },
    check,
  }
}

function times<T>(count: number, make: (at: number) => T): T[] {
  return Array.from({ length: count }, (_, at) => make(at))
}

async function openTidemark(port: number): Promise<Run> {
  const { connect } = await import('../../../client/index.ts')
  const tm = await connect(`127.0.0.1:${port}`)
  return async (queue, count) => {
    await tm.admin.createTopic(queue, { partitions: 1, durability: 'fsync' })
    const { all, done } = countdown(count)
    const stop = new AbortController()
    const working = times(WORKERS, () => tm.queue(queue, { group: 'workers' }).work(done, { concurrency: JOBS_EACH, signal: stop.signal }))
    const producer = tm.producer()
    await sendAll(count, (some) => Promise.all(times(some, () => producer.send(queue, { value: VALUE }))))
    await all
    stop.abort()
    // The workers stop only after their last acknowledgements are written.
    await Promise.all(working)
  }
}

async function openBullmq(port: number): Promise<Run> {
  const { Queue, Worker } = await import('bullmq')
  const connection = { host: '127.0.0.1', port, maxRetriesPerRequest: null }
  const data = { value: VALUE.toString('latin1') }
  return async (name, count) => {
    const queue = new Queue(name, { connection })
    const { all, done } = countdown(count)
    // Each worker has its own connections. Ten workers with 100 jobs each are faster than 100 workers with ten.
    const workers = times(
      WORKERS / 10,
      () => new Worker(name, async () => {}, { connection, concurrency: JOBS_EACH * 10, removeOnComplete: { count: 0 } }),
    )
    for (const worker of workers) worker.on('completed', done)
    await sendAll(count, (some) => queue.addBulk(times(some, () => ({ name: 'job', data }))))
    await all
    await Promise.all(workers.map((worker) => worker.close()))
    await queue.close()
  }
}

async function openNats(port: number): Promise<Run> {
  const { connect } = await import('@nats-io/transport-node')
  const { jetstream, jetstreamManager } = await import('@nats-io/jetstream')
  const connection = await connect({ servers: `127.0.0.1:${port}`, reconnect: false })
  const manager = await jetstreamManager(connection, { timeout: TIMEOUT_MS })
  const stream = jetstream(connection)
  return async (name, count) => {
    await manager.streams.add({ name, subjects: [name], storage: 'file', retention: 'workqueue', allow_atomic: true })
    await manager.consumers.add(name, { durable_name: 'workers', ack_policy: 'explicit', max_ack_pending: WORKERS * JOBS_EACH * 2 })
    const { all, done } = countdown(count)
    const consumer = await stream.consumers.get(name, 'workers')
    const working = await Promise.all(times(WORKERS, () => consumer.consume({ max_messages: JOBS_EACH })))
    for (const messages of working)
      void (async () => {
        for await (const message of messages) void message.ackAck({ timeout: TIMEOUT_MS }).then(done)
      })()
    await sendAll(count, async (some) => {
      const batch = await stream.startBatch(name, VALUE, { timeout: TIMEOUT_MS })
      for (let added = 1; added < some - 1; added++) batch.add(name, VALUE)
      await batch.commit(name, VALUE, { timeout: TIMEOUT_MS })
    })
    await all
    await Promise.all(working.map((messages) => messages.close()))
  }
}

async function openRabbitmq(port: number): Promise<Run> {
  const { connect } = await import('amqplib')
  const connection = await connect(`amqp://guest:guest@127.0.0.1:${port}`)
  const options = { durable: true, arguments: { 'x-queue-type': 'quorum' } }
  return async (name, count) => {
    const sender = await connection.createConfirmChannel()
    await sender.assertQueue(name, options)
    const { all, done } = countdown(count)
    const channels = await Promise.all(times(WORKERS, () => connection.createChannel()))
    for (const channel of channels) {
      await channel.prefetch(JOBS_EACH)
      await channel.consume(name, (message) => {
        if (message === null) return
        channel.ack(message)
        done()
      })
    }
    await sendAll(count, (some) => {
      for (let sent = 0; sent < some; sent++) sender.sendToQueue(name, VALUE, { persistent: true })
      return sender.waitForConfirms()
    })
    await all
    // Acknowledgements have no response, but closing a channel confirms that the server has received them.
    await Promise.all([sender, ...channels].map((channel) => channel.close()))
  }
}

const RESULT = { url: 'https://example.com/videos/0123456789abcdef/720p.mp4', width: 1280, height: 720, seconds: 93.5 }

/** The workers store a result, and the submitter waits for the result of every job. */
async function openTidemarkResults(port: number): Promise<Run> {
  const { connect, json } = await import('../../../client/index.ts')
  const tm = await connect(`127.0.0.1:${port}`)
  return async (name, count) => {
    await tm.admin.createTopic(name, { partitions: 1, durability: 'fsync' })
    const queue = tm.queue(name, { group: 'workers', results: json<typeof RESULT>() })
    const stop = new AbortController()
    const working = times(WORKERS, () => queue.work(() => RESULT, { concurrency: JOBS_EACH, signal: stop.signal }))
    const producer = tm.producer()
    const results: Promise<typeof RESULT>[] = []
    await sendAll(count, async (some) => {
      for (const receipt of await Promise.all(times(some, () => producer.send(name, { value: VALUE })))) results.push(queue.result(receipt))
    })
    if ((await Promise.all(results)).some(({ width }) => width !== RESULT.width)) throw new Error('a result is wrong')
    stop.abort()
    await Promise.all(working)
  }
}

/** The submitter reads the results from the event stream, which is faster than calling `waitUntilFinished` for each job. */
async function openBullmqResults(port: number): Promise<Run> {
  const { Queue, QueueEvents, Worker } = await import('bullmq')
  const connection = { host: '127.0.0.1', port, maxRetriesPerRequest: null }
  const data = { value: VALUE.toString('latin1') }
  return async (name, count) => {
    // The stream must hold all events, or a submitter that falls behind misses results.
    const queue = new Queue(name, { connection, streams: { events: { maxLen: 10 * count } } })
    const events = new QueueEvents(name, { connection, lastEventId: '0' })
    const { all, done } = countdown(count)
    events.on('completed', done)
    const workers = times(WORKERS / 10, () => new Worker(name, async () => RESULT, { connection, concurrency: JOBS_EACH * 10 }))
    await sendAll(count, (some) => queue.addBulk(times(some, () => ({ name: 'job', data }))))
    await all
    await Promise.all([...workers, events, queue].map((one) => one.close()))
  }
}

/** Returns the time in ms that `count` consecutive calls take. A first call, which opens connections, is not measured. */
async function oneAtATime(count: number, call: () => Promise<unknown>): Promise<number> {
  await call()
  const startedMs = performance.now()
  for (let done = 0; done < count; done++) await call()
  return performance.now() - startedMs
}

async function openTidemarkOneAtATime(port: number, awaitsResult: boolean): Promise<Run> {
  const { connect, json } = await import('../../../client/index.ts')
  const tm = await connect(`127.0.0.1:${port}`)
  const producer = tm.producer()
  return async (name, count) => {
    await tm.admin.createTopic(name, { partitions: 1, durability: 'fsync' })
    const add = () => producer.send(name, { value: VALUE })
    if (!awaitsResult) return oneAtATime(count, add)
    const queue = tm.queue(name, { group: 'workers', results: json<typeof RESULT>() })
    const stop = new AbortController()
    const working = queue.work(() => RESULT, { signal: stop.signal })
    const ms = await oneAtATime(count, async () => queue.result(await add()))
    stop.abort()
    await working
    return ms
  }
}

async function openBullmqOneAtATime(port: number, awaitsResult: boolean): Promise<Run> {
  const { Queue, QueueEvents, Worker } = await import('bullmq')
  const connection = { host: '127.0.0.1', port, maxRetriesPerRequest: null }
  const data = { value: VALUE.toString('latin1') }
  return async (name, count) => {
    const queue = new Queue(name, { connection })
    const add = () => queue.add('job', data)
    if (!awaitsResult) {
      const ms = await oneAtATime(count, add)
      await queue.close()
      return ms
    }
    const events = new QueueEvents(name, { connection, lastEventId: '0' })
    const worker = new Worker(name, async () => RESULT, { connection })
    const ms = await oneAtATime(count, async () => (await add()).waitUntilFinished(events))
    await Promise.all([worker, events, queue].map((one) => one.close()))
    return ms
  }
}

/** Adds every job `copies` times, with the same deduplication id or custom id. */
async function openTidemarkUnique(port: number, copies: number, optionsOf: (id: string) => object): Promise<Run> {
  const { connect } = await import('../../../client/index.ts')
  const tm = await connect(`127.0.0.1:${port}`)
  return async (name, count) => {
    await tm.admin.createTopic(name, { partitions: 1, durability: 'fsync' })
    const queue = tm.queue(name, { group: 'workers' })
    const { all, done, check } = countdown(count)
    const stop = new AbortController()
    const working = times(WORKERS / 10, () => queue.work(done, { concurrency: JOBS_EACH * 10, signal: stop.signal }))
    let added = 0
    const add = () => queue.add(VALUE, optionsOf(`id-${Math.floor(added++ / copies)}`))
    await sendAll(copies * count, (some) => Promise.all(times(some, add)))
    await all
    stop.abort()
    await Promise.all(working)
    check()
  }
}

async function openBullmqUnique(port: number, copies: number, optionsOf: (id: string) => object): Promise<Run> {
  const { Queue, Worker } = await import('bullmq')
  const connection = { host: '127.0.0.1', port, maxRetriesPerRequest: null }
  const data = { value: VALUE.toString('latin1') }
  return async (name, count) => {
    const queue = new Queue(name, { connection })
    const { all, done, check } = countdown(count)
    const workers = times(WORKERS / 10, () => new Worker(name, async () => {}, { connection, concurrency: JOBS_EACH * 10 }))
    for (const worker of workers) worker.on('completed', done)
    let added = 0
    const job = () => ({ name: 'job', data, opts: optionsOf(`id-${Math.floor(added++ / copies)}`) })
    await sendAll(copies * count, (some) => queue.addBulk(times(some, job)))
    await all
    await Promise.all([...workers, queue].map((one) => one.close()))
    check()
  }
}

/** Adds `count` jobs and one that depends on them all, atomically. That job reads all their results. */
async function openTidemarkFanIn(port: number): Promise<Run> {
  const { connect, json } = await import('../../../client/index.ts')
  const tm = await connect(`127.0.0.1:${port}`)
  return async (name, count) => {
    for (const topic of [name, `${name}-join`]) await tm.admin.createTopic(topic, { partitions: 1, durability: 'fsync' })
    const parts = tm.queue(name, { group: 'workers', results: json<typeof RESULT>() })
    const joins = tm.queue(`${name}-join`, { group: 'workers', results: json<number>() })
    const stop = new AbortController()
    const working = times(WORKERS / 10, () => parts.work(() => RESULT, { concurrency: JOBS_EACH * 10, signal: stop.signal }))
    working.push(joins.work(async (job) => (await job.resultsOf(parts)).length, { signal: stop.signal }))
    const id = await tm.transaction(async (tx) =>
      tx.add(joins, VALUE, { after: await Promise.all(times(count, () => tx.add(parts, VALUE))) }),
    )
    if ((await joins.result(id)) !== count) throw new Error('results are missing')
    stop.abort()
    await Promise.all(working)
  }
}

async function openBullmqFanIn(port: number): Promise<Run> {
  const { FlowProducer, Worker } = await import('bullmq')
  const connection = { host: '127.0.0.1', port, maxRetriesPerRequest: null }
  const data = { value: VALUE.toString('latin1') }
  return async (name, count) => {
    const flows = new FlowProducer({ connection })
    const workers = times(WORKERS / 10, () => new Worker(name, async () => RESULT, { connection, concurrency: JOBS_EACH * 10 }))
    const joiner = new Worker(`${name}-join`, async (job) => Object.keys(await job.getChildrenValues()).length, { connection })
    const joined = new Promise((resolve) => joiner.on('completed', (_, result) => resolve(result)))
    await flows.add({
      name: 'join',
      queueName: `${name}-join`,
      data,
      children: times(count, () => ({ name: 'part', queueName: name, data })),
    })
    if ((await joined) !== count) throw new Error('results are missing')
    await Promise.all([...workers, joiner, flows].map((one) => one.close()))
  }
}

const LIBRARIES = {
  'tidemark-deduplicated': (port: number) => openTidemarkUnique(port, 2, (dedupe) => ({ dedupe })),
  'bullmq-deduplicated': (port: number) => openBullmqUnique(port, 2, (id) => ({ deduplication: { id, ttl: 300_000 } })),
  'tidemark-ids': (port: number) => openTidemarkUnique(port, 1, (id) => ({ id })),
  'bullmq-ids': (port: number) => openBullmqUnique(port, 1, (jobId) => ({ jobId })),
  'tidemark-fan-in': openTidemarkFanIn,
  'bullmq-fan-in': openBullmqFanIn,
  tidemark: openTidemark,
  'tidemark-results': openTidemarkResults,
  'tidemark-add': (port: number) => openTidemarkOneAtATime(port, false),
  'tidemark-round-trip': (port: number) => openTidemarkOneAtATime(port, true),
  'bullmq-add': (port: number) => openBullmqOneAtATime(port, false),
  'bullmq-round-trip': (port: number) => openBullmqOneAtATime(port, true),
  bullmq: openBullmq,
  'bullmq-results': openBullmqResults,
  nats: openNats,
  rabbitmq: openRabbitmq,
}

export type QueueLibrary = keyof typeof LIBRARIES

export interface QueueClient {
  /** Sends and processes `count` jobs, and returns the throughput in jobs/s. */
  run(queue: string, count: number): Promise<number>
  close(): void
}

export async function queueClient(library: QueueLibrary, port: number): Promise<QueueClient> {
  const { call, close } = await forkCalls<Pick<QueueClient, 'run'>>(import.meta.filename, library, port)
  return { run: (queue, count) => call('run', queue, count), close }
}

if (import.meta.main) {
  const [library, port] = process.argv.slice(2)
  serveCalls(async () => {
    const run = await LIBRARIES[library as QueueLibrary](Number(port))
    return {
      async run(queue: string, count: number) {
        const startedMs = performance.now()
        const ms = await run(queue, count)
        return (count / (typeof ms === 'number' ? ms : performance.now() - startedMs)) * 1000
      },
    }
  })
}
