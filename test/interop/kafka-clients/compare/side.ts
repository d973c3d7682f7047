/**
 * One of the two compared servers, with a record of its requests and responses.
 *
 * Both servers get the same sequence of requests, so exchanges at the same index correspond.
 */
import { APIS_BY_KEY } from '../../../../broker/transport/kafka/apis.ts'
import { type Draft, type Message, NO_ID, type Schema } from '../../../../broker/transport/kafka/schema.ts'
import { CREATE_TOPICS } from '../../../../broker/transport/kafka/schemas/admin.ts'
import { LIST_OFFSETS } from '../../../../broker/transport/kafka/schemas/data.ts'
import { API_VERSIONS, METADATA } from '../../../../broker/transport/kafka/schemas/metadata.ts'
import { RawClient } from '../../../support/raw-kafka-client.ts'

export interface Exchange {
  readonly api: string
  readonly version: number
  /** Describes the test case. */
  readonly what: string
  /** The decoded response, or a description of what happened instead. */
  answer: unknown
}

/** Options for sending a request. */
export interface Sending {
  /** The name of the connection. Requests on one connection are processed in order. */
  readonly via?: string
}

/** How long to wait for a server to become ready. It is generous, because a JVM is slow on a busy machine. */
const READY_MS = 600_000
const CLOSED = 'the connection is ended'

/** How long to wait before a request counts as unanswered. No long poll in the scenarios lasts this long. */
const RESPONSE_TIMEOUT_MS = 20_000
const SILENT = 'no answer'

export class Side {
  readonly exchanges: Exchange[] = []
  /** The ids of the created topics, by name. */
  readonly topicIds = new Map<string, string>()
  readonly #port: number
  readonly #connections = new Map<string, Promise<RawClient>>()

  readonly #again: () => Promise<void>

  /** `again` shuts the server down cleanly and restarts it. */
  constructor(port: number, again: () => Promise<void>) {
    this.#port = port
    this.#again = again
  }

  async restart(): Promise<void> {
    this.close()
    await this.#again()
    await this.untilReady()
  }

  /**
   * Sends a request and records the exchange. Resolves with the response, or with undefined if the connection closed or the response was
   * invalid.
   */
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
    const timeout = setTimeout(() => {
      reason = SILENT
      console.log(`no answer within ${RESPONSE_TIMEOUT_MS / 1000} s: version ${version} of ${exchange.api}, ${what}`)
      client.socket.destroy()
    }, RESPONSE_TIMEOUT_MS)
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
      clearTimeout(timeout)
    }
  }

  /**
   * Sends a frame that may get no response, and records whether it got one. An ApiVersions request follows the frame, so that no timeout is
   * needed to find out.
   */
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

  /** Creates a topic unless it exists, and waits until all its partitions have a leader. */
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

  /** Resolves when the server responds to a Metadata request. */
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

/** All versions of an API that a node supports. */
export function versionsOf({ key }: Schema): number[] {
  const [first, last] = APIS_BY_KEY.get(key)?.versions ?? [0, -1]
  return Array.from({ length: last - first + 1 }, (_, at) => first + at)
}
