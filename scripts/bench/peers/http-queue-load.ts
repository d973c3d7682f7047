/** Loads a queue with 100 senders and 100 workers, each on its own connection. */
import type { HttpQueue } from './http-queues.ts'
import { JsonConnection } from './json-connection.ts'
import type { ServerProcess } from './peer.ts'

export interface Measurement {
  /** Messages per second, from the first send to the last acknowledgement. */
  readonly rate: number
  /** CPU time per message in µs. */
  readonly serverMicros: number
  readonly clientMicros: number
}

const SENDERS = 100
const WORKERS = 100
/** The part of a measurement during which messages are sent. The workers need about the rest to finish the backlog. */
const SEND_SHARE = 0.6
const DRAIN_TIMEOUT_MS = 60_000

export class HttpQueueLoad {
  readonly #server: ServerProcess
  readonly #port: number
  readonly #queue: HttpQueue
  readonly #batchSize: number
  readonly #workers: readonly JsonConnection[]
  #unacknowledged = 0
  #onDrained: (() => void) | undefined
  #isClosed = false

  /** The workers keep polling between measurements. A failed request ends the process. */
  constructor(server: ServerProcess, port: number, queue: HttpQueue, batchSize: number) {
    this.#server = server
    this.#port = port
    this.#queue = queue
    this.#batchSize = batchSize
    this.#workers = Array.from({ length: WORKERS }, () => new JsonConnection(port))
    for (const connection of this.#workers)
      this.#work(connection).catch((error: unknown) => {
        if (!this.#isClosed) throw error
      })
  }

  async measure(seconds: number): Promise<Measurement> {
    const [serverBefore, clientBefore, startMs] = [this.#server.processorSeconds, process.cpuUsage(), performance.now()]
    const counts = await Promise.all(Array.from({ length: SENDERS }, () => this.#sendUntil(startMs + seconds * 1000 * SEND_SHARE)))
    await this.#drain()
    const count = counts.reduce((sum, sent) => sum + sent)
    const { user, system } = process.cpuUsage(clientBefore)
    return {
      rate: (count * 1000) / (performance.now() - startMs),
      serverMicros: ((this.#server.processorSeconds - serverBefore) * 1e6) / count,
      clientMicros: (user + system) / count,
    }
  }

  close(): void {
    this.#isClosed = true
    for (const connection of this.#workers) connection.close()
  }

  async #sendUntil(deadlineMs: number): Promise<number> {
    const connection = new JsonConnection(this.#port)
    let count = 0
    for (; performance.now() < deadlineMs; count += this.#batchSize) {
      this.#unacknowledged += this.#batchSize
      await this.#queue.send(connection)
    }
    connection.close()
    return count
  }

  async #work(connection: JsonConnection): Promise<void> {
    for (;;) {
      const receipts = await this.#queue.receive(connection)
      if (receipts.length === 0) continue
      await this.#queue.acknowledge(connection, receipts)
      this.#unacknowledged -= receipts.length
      if (this.#unacknowledged < 0) throw new Error('the server delivered more messages than were sent')
      if (this.#unacknowledged === 0) this.#onDrained?.()
    }
  }

  async #drain(): Promise<void> {
    if (this.#unacknowledged === 0) return
    const { promise, resolve, reject } = Promise.withResolvers<void>()
    this.#onDrained = resolve
    const timer = setTimeout(() => reject(new Error(`${this.#unacknowledged} messages were not delivered in time`)), DRAIN_TIMEOUT_MS)
    await promise
    clearTimeout(timer)
  }
}
