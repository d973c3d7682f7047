/** The clients of the rolling upgrade test. All write to or read from one topic, and keep running while nodes restart. */
import { setTimeout as sleep } from 'node:timers/promises'
import type { Tidemark, TidemarkError, Transaction } from '../../client/index.ts'

export const TOPIC = 'orders'
export const ABORTED = 'aborted order'

/** How long a transaction stays open after its write. */
const TRANSACTION_OPEN_MS = 100

/** One node's HTTP API, with the credentials to use there. */
export interface HttpTarget {
  readonly name: string
  readonly address: string
  readonly authorization: string
}

interface HttpJob {
  readonly value: string
  readonly receipt: string
  readonly attempt: number
}

export class UpgradeLoad {
  /** By writer, the values whose writes were acknowledged. */
  readonly written = new Map<string, string[]>()
  /** By reader, the values received, including duplicates. */
  readonly received = new Map<string, string[]>()
  /** Errors that a restart does not explain. */
  readonly failures: string[] = []
  readonly #writing = new AbortController()
  readonly #reading = new AbortController()
  readonly #workOptions = { concurrency: 8, lease: '3s', retry: { attempts: 100 }, signal: this.#reading.signal } as const
  readonly #writers: Promise<void>[] = []
  readonly #readers: Promise<void>[] = []
  readonly #intervalMs: number

  /** `intervalMs` is the time between two requests of one client. */
  constructor(intervalMs: number) {
    this.#intervalMs = intervalMs
  }

  addProducer(name: string, tm: Tidemark, options: { readonly delay?: '100ms' } = {}): void {
    const producer = tm.producer()
    this.#write(name, (value) => producer.send(TOPIC, { key: value, value, ...options }))
  }

  /** Every fourth transaction writes the value `ABORTED` and is aborted. */
  addTransactionalProducer(name: string, tm: Tidemark): void {
    const declined = new Error('declined')
    let count = 0
    this.#write(name, (value) => {
      const isAborted = count++ % 4 === 0
      const work = async (tx: Transaction): Promise<true> => {
        await tx.send(TOPIC, { key: value, value: isAborted ? ABORTED : value })
        await sleep(TRANSACTION_OPEN_MS)
        if (isAborted) throw declined
        return true
      }
      // Without a buffer, the record is written while the transaction is open. The library then cannot repeat it after a failover.
      return tm.transaction(work, { bufferBytes: 1 }).catch((error: TidemarkError) => {
        if (error !== declined && error.outcome !== 'failed') throw error
      })
    })
  }

  /** Writes jobs with `tm` and waits for their results, which a worker of `workerTm` returns. */
  addCaller(name: string, tm: Tidemark, workerTm: Tidemark): void {
    const queue = { group: name, filter: `key=${name}*`, results: 'string' } as const
    const working = workerTm.queue(TOPIC, queue).work(({ value }) => String(value), this.#workOptions)
    this.#readers.push(this.#watch(`worker of ${name}`, working))
    this.#write(name, async (value) => {
      const result = await tm.queue(TOPIC, queue).result(await tm.producer().send(TOPIC, { key: value, value }), { timeout: '5m' })
      if (result !== value) throw new Error(`the result of ${value} is ${result}`)
      return true
    })
  }

  /** Copies the records, exactly once, to the topic `name`. */
  addCopier(name: string, tm: Tidemark): void {
    const consumer = tm.consumer(TOPIC, { group: name, start: 'earliest', delivery: 'effectively-once' })
    const copying = consumer.run(({ key, value }, { tx }) => tx.send(name, { key, value }), { signal: this.#reading.signal })
    this.#readers.push(this.#watch(name, copying))
  }

  addHttpWriter(target: HttpTarget): void {
    this.#write(`HTTP writer at ${target.name}`, (value) => request(target, `/topics/${TOPIC}/records`, { key: value, value }))
  }

  addConsumer(name: string, tm: Tidemark, topic = TOPIC): void {
    const { signal } = this.#reading
    this.#read(name, (values) =>
      tm.consumer(topic, { group: name, start: 'earliest' }).run(({ value }) => void values.push(String(value)), { signal }),
    )
  }

  addWorker(name: string, tm: Tidemark): void {
    this.#read(name, (values) => tm.queue(TOPIC, { group: name }).work(({ value }) => void values.push(String(value)), this.#workOptions))
  }

  addHttpReader(target: HttpTarget): void {
    let next = `/topics/${TOPIC}/records?limit=1000`
    this.#poll(`HTTP reader at ${target.name}`, async (values) => {
      const page = await request<{ records: { value: string }[]; next: string }>(target, next)
      values.push(...(page?.records ?? []).map(({ value }) => value))
      next = page?.next ?? next
    })
  }

  addHttpWorker(target: HttpTarget): void {
    const receive = { group: `http-${target.name}`, max: 200, lease: '3s', attempts: 100 }
    const work = async (values: string[]): Promise<void> => {
      const { jobs = [] } = (await request<{ jobs: HttpJob[] }>(target, `/queues/${TOPIC}/receive`, receive)) ?? {}
      values.push(...jobs.map(({ value }) => value))
      if (jobs.length > 0) await request(target, `/queues/${TOPIC}/ack`, { receipts: jobs.map(({ receipt }) => receipt) })
      // A coordinator of version 0.3.0 or older isolates jobs whose leases have expired twice, for whatever reason. Each then takes a
      // response of its own, ahead of all newer jobs.
      if (jobs.length === 1 && jobs.some(({ attempt }) => attempt > 2)) await work(values)
    }
    this.#poll(`HTTP worker at ${target.name}`, work)
  }

  async stopWriters(): Promise<void> {
    this.#writing.abort()
    await Promise.all(this.#writers)
  }

  async stop(): Promise<void> {
    this.#reading.abort()
    await Promise.all([this.stopWriters(), ...this.#readers])
  }

  /** `send` resolves with undefined if the write was not acknowledged. A value is never sent twice. */
  #write(name: string, send: (value: string) => Promise<unknown>): void {
    const values: string[] = []
    this.written.set(name, values)
    let count = 0
    const writing = repeat(this.#writing.signal, this.#intervalMs, async () => {
      const value = `${name} ${count++}`
      if ((await send(value)) !== undefined) values.push(value)
    })
    this.#writers.push(this.#watch(name, writing))
  }

  #read(name: string, read: (values: string[]) => Promise<void>): void {
    const values: string[] = []
    this.received.set(name, values)
    this.#readers.push(this.#watch(name, read(values)))
  }

  #poll(name: string, step: (values: string[]) => Promise<void>): void {
    this.#read(name, (values) => repeat(this.#reading.signal, this.#intervalMs, () => step(values)))
  }

  #watch(name: string, running: Promise<void>): Promise<void> {
    return running.catch((error: unknown) => void this.failures.push(`${name}: ${String(error)}`))
  }
}

async function repeat(signal: AbortSignal, intervalMs: number, step: () => Promise<void>): Promise<void> {
  while (!signal.aborted) {
    await step()
    await sleep(intervalMs)
  }
}

/** Undefined after what a restart can cause: a broken connection, a 5xx status, or an expired lease. Throws after any other error. */
async function request<Body>({ address, authorization }: HttpTarget, path: string, body?: object): Promise<Body | undefined> {
  const headers = { authorization, 'content-type': 'application/json' }
  const result = await fetch(`https://${address}${path}`, { headers, ...(body && { method: 'POST', body: JSON.stringify(body) }) })
    .then(async (response) => ({ status: response.status, text: await response.text() }))
    .catch(() => undefined)
  if (result === undefined || result.status >= 500 || result.text.includes('INVALID_RECORD_STATE')) return undefined
  if (result.status >= 400) throw new Error(`${path} returned ${result.status}: ${result.text}`)
  return JSON.parse(result.text) as Body
}
