/**
 * One of the two servers as the script sees it: what it was sent, and what it answered.
 *
 * Both get the same requests one after the other, so the n-th exchange of one belongs to the n-th of the other.
 */
import { APIS_BY_KEY } from '../../../broker/transport/kafka/apis.ts'
import { type Draft, type Message, NO_ID, type Schema } from '../../../broker/transport/kafka/schema.ts'
import { CREATE_TOPICS } from '../../../broker/transport/kafka/schemas/admin.ts'
import { LIST_OFFSETS } from '../../../broker/transport/kafka/schemas/data.ts'
import { API_VERSIONS, METADATA } from '../../../broker/transport/kafka/schemas/metadata.ts'
import { RawClient } from '../../support/raw-kafka-client.ts'

export interface Exchange {
  readonly api: string
  readonly version: number
  /** What is special about the request. */
  readonly what: string
  /** The decoded answer, or a word for what came instead. */
  answer: unknown
}

/** What a request may be sent with. */
export interface Sending {
  /** The name of the connection. Requests on one wait for each other. */
  readonly via?: string
}

/** A busy machine takes its time, above all with Java. */
const READY_MS = 600_000
const CLOSED = 'the connection is ended'

/** No request of the script waits for long. */
const ANSWER_MS = 20_000
const SILENT = 'no answer'

export class Side {
  readonly exchanges: Exchange[] = []
  /** By name, of the topics that were made. */
  readonly topicIds = new Map<string, string>()
  readonly #port: number
  readonly #connections = new Map<string, Promise<RawClient>>()

  readonly #again: () => Promise<void>

  /** `again` stops the server in an orderly way and starts it. */
  constructor(port: number, again: () => Promise<void>) {
    this.#port = port
    this.#again = again
  }

  async restart(): Promise<void> {
    this.close()
    await this.#again()
    await this.untilReady()
  }

  /** Resolves with the answer; undefined when the server has ended the connection instead. */
  async ask<const S extends Schema>(
    schema: S,
    version: number,
    what: string,
    message: Draft<S['request']>,
    { via = 'main' }: Sending = {},
  ): Promise<Message<S['response']> | undefined> {
    const exchange = this.note(schema, version, what)
    const client = await this.connection(via)
    let reason = CLOSED
    const patience = setTimeout(() => {
      reason = SILENT
      console.log(`no answer within ${ANSWER_MS / 1000} s: version ${version} of ${exchange.api}, ${what}`)
      client.socket.destroy()
    }, ANSWER_MS)
    try {
      const answer = await client.ask(schema, version, message)
      exchange.answer = answer
      return answer
    } catch (error) {
      exchange.answer = client.socket.destroyed ? reason : (error as Error).message
      this.#connections.delete(via)
      client.socket.destroy()
      return undefined
    } finally {
      clearTimeout(patience)
    }
  }

  /** Sends what may have no answer, and something behind it that has one. */
  async tell(schema: Schema, version: number, what: string, frame: Buffer): Promise<void> {
    const exchange = this.note(schema, version, what)
    const client = await RawClient.connect(this.#port)
    client.socket.write(frame)
    const next = client.ask(API_VERSIONS, 0, { clientSoftwareName: '', clientSoftwareVersion: '' })
    exchange.answer = await next.then(
      () => (client.answered.length > 1 ? 'an answer' : 'no answer'),
      () => (client.answered.length > 0 ? 'an answer, then the connection is ended' : CLOSED),
    )
    client.socket.destroy()
  }

  note(schema: Schema, version: number, what: string): Exchange {
    const exchange = { api: APIS_BY_KEY.get(schema.key)?.name ?? `API ${schema.key}`, version, what, answer: 'nothing' }
    this.exchanges.push(exchange)
    return exchange
  }

  connection(name = 'main'): Promise<RawClient> {
    let client = this.#connections.get(name)
    if (client === undefined) {
      client = RawClient.connect(this.#port)
      this.#connections.set(name, client)
    }
    return client
  }

  /** Makes a topic if it was not made before, and waits until it can be written and read. */
  async createTopic(name: string, partitions = 1, configs: Readonly<Record<string, string>> = {}): Promise<void> {
    if (this.topicIds.has(name)) return
    const client = await this.connection()
    const topic = {
      name,
      numPartitions: partitions,
      replicationFactor: 1,
      assignments: [],
      configs: Object.entries(configs).map(([key, value]) => ({ name: key, value })),
    }
    const made = await client.ask(CREATE_TOPICS, 7, { topics: [topic], timeoutMs: 30_000, validateOnly: false })
    if (made.topics[0]?.errorCode !== 0) throw new Error(`topic ${name} was not made: ${made.topics[0]?.errorMessage}`)
    await this.untilLed(name, partitions)
  }

  async untilLed(name: string, partitions: number): Promise<void> {
    const client = await this.connection()
    await until(`topic ${name} is led`, async () => {
      const { topics } = await client.ask(METADATA, 12, { topics: [{ name, topicId: NO_ID }], allowAutoTopicCreation: false })
      if (topics[0]?.partitions.length !== partitions) return false
      this.topicIds.set(name, topics[0].topicId)
      const asked = Array.from({ length: partitions }, (_, partitionIndex) => ({ partitionIndex, timestamp: -2 }))
      const found = await client.ask(LIST_OFFSETS, 5, {
        replicaId: -1,
        isolationLevel: 0,
        topics: [{ name, partitions: asked }],
        timeoutMs: 0,
      })
      return found.topics[0]?.partitions.every(({ errorCode }) => errorCode === 0) === true
    })
  }

  /** Resolves when the server answers. */
  async untilReady(): Promise<void> {
    await until('the server is ready', async () => {
      try {
        const { brokers } = await (await this.connection()).ask(METADATA, 12, { topics: [], allowAutoTopicCreation: false })
        return brokers.length > 0
      } catch {
        this.close()
        return false
      }
    })
  }

  close(): void {
    for (const client of this.#connections.values())
      client.then(
        ({ socket }) => socket.destroy(),
        () => {},
      )
    this.#connections.clear()
  }
}

export async function until(what: string, isTrue: () => Promise<boolean>): Promise<void> {
  const deadlineMs = performance.now() + READY_MS
  while (performance.now() < deadlineMs) {
    if (await isTrue()) return
    await new Promise((resolve) => setTimeout(resolve, 50))
  }
  throw new Error(`${READY_MS / 1000} s went by, and still not: ${what}`)
}

/** All versions of an API that are served. */
export function versionsOf({ key }: Schema): number[] {
  const [first, last] = APIS_BY_KEY.get(key)?.versions ?? [0, -1]
  return Array.from({ length: last - first + 1 }, (_, at) => first + at)
}
