/**
 * Sends a seeded sequence of STOMP frames to one server. One connection publishes, and another has at most one subscription. The sequence
 * counts the deliveries that each step must cause and waits for them, so its results do not depend on timing.
 */
import { randomBytes } from 'node:crypto'
import { type Chance, pick, streamOf } from '../../support/random.ts'
import type { StompClient, StompFrame, StompHeaders } from '../../support/stomp-client.ts'

const STEPS = 25
const BODIES = ['', '61', '00ff0a0a00', 'c3a9']
const HEADERS: readonly StompHeaders[] = [
  {},
  { 'a:b': 'c\nd\\e:\r', é: ' ü ', empty: '', 'x-any': '1' },
  { 'content-type': 'text/plain', 'content-encoding': 'utf-8', 'correlation-id': 'é', 'amqp-message-id': 'm', type: 't', 'app-id': 'a' },
  { persistent: 'true', priority: '3', timestamp: '1700000000', expiration: '3600000' },
  { 'reply-to': '/queue/replies' },
  { 'reply-to': 'replies' },
  { 'reply-to': '/temp-queue/a' },
]
const DURABLE = { durable: 'true', 'auto-delete': 'false' }

/** The headers of a subscription, and the destinations that reach it. A `$` is replaced with a name that is unique to each run. */
const ROUTES: readonly (readonly [StompHeaders, ...string[]])[] = [
  [{ destination: '/queue/$' }, '/queue/$', '/amq/queue/$', '$'],
  [{ destination: '/topic/$.*', ...DURABLE }, '/topic/$.a', '/exchange/amq.topic/$.b'],
  [{ destination: '/exchange/amq.direct/$' }, '/exchange/amq.direct/$'],
  [{ destination: '/topic/$.#' }, '/topic/$', '/topic/$.a%2Fb é%'],
  [{ destination: '/queue/$%2F é', 'x-message-ttl': '3600000', 'x-expires': '3600000' }, '/amq/queue/$%2F é', '/reply-queue/$/ é'],
  [{ destination: '/topic/$', 'x-queue-name': '$', ...DURABLE }, '/topic/$', '/amq/queue/$'],
  [{ destination: '/queue/$', durable: 'false' }, '/amq/queue/$'],
]

const UNROUTABLE = ['/amq/queue/$none', '/topic/none.$', '/exchange/amq.direct']

/** The last frame of a sequence, which may fail. */
const ENDINGS: readonly (readonly [string, StompHeaders])[] = [
  ['DISCONNECT', {}],
  ['SEND', { destination: '/exchange/$none/a' }],
  ['SEND', { destination: '/temp-queue/a' }],
  ['SEND', { destination: '/topic/a/b' }],
  ['SEND', { destination: '/topic/a', 'message-id': '1' }],
  ['SUBSCRIBE', { id: 'x', destination: '/amq/queue/$none' }],
  ['UNSUBSCRIBE', { id: 'none' }],
  ['COMMIT', { transaction: 'none' }],
]

export class StompSequence {
  readonly name: string = `s${randomBytes(6).toString('hex')}`
  readonly log: string[] = []
  readonly #publisher: StompClient
  readonly #subscriber: StompClient
  readonly #chance: Chance
  readonly #route: (typeof ROUTES)[number]
  /** Undefined without a subscription. */
  #ackMode: string | undefined
  #prefetch = 0
  #hasQueue = false
  #ready = 0
  #delivered = 0
  #replies = 0
  #held: StompFrame[] = []

  constructor(seed: number, publisher: StompClient, subscriber: StompClient) {
    this.#publisher = publisher
    this.#subscriber = subscriber
    this.#chance = streamOf(seed, 'stomp')
    this.#route = ROUTES[seed % ROUTES.length] as (typeof ROUTES)[number]
  }

  async run(): Promise<void> {
    await this.#subscribe()
    for (let step = 0; step < STEPS; step++) {
      const choice = this.#chance()
      if (this.#ackMode === undefined && choice < 0.5) await this.#subscribe()
      else if (choice < 0.1) await this.#unsubscribe()
      else if (choice < 0.5 && this.#held.length > 0) await this.#settle()
      else await this.#publish(step)
      await this.#receive()
    }
    await this.#call(this.#publisher, ...pick(this.#chance, ENDINGS)).catch(() => {})
  }

  async #subscribe(): Promise<void> {
    const [ack, prefetch] = [pick(this.#chance, [undefined, 'client', 'client-individual']), pick(this.#chance, [undefined, '0', '1', '3'])]
    await this.#call(this.#subscriber, 'SUBSCRIBE', { ...this.#route[0], id: 'a', ack, 'prefetch-count': prefetch })
    this.#ackMode = ack ?? 'auto'
    this.#prefetch = Number(prefetch ?? this.#prefetch)
    this.#hasQueue = true
  }

  /** RabbitMQ can omit the receipt of a message for a queue that is being auto-deleted, and its cumulative `NACK` spans subscriptions. */
  async #unsubscribe(): Promise<void> {
    const [{ destination = '', durable }] = this.#route
    const isAutoDelete = durable === undefined ? !destination.startsWith('/queue/') : durable === 'false'
    if (isAutoDelete || this.#held.length > 0) return
    const deletes = durable === 'true' && this.#chance() < 0.3
    await this.#call(this.#subscriber, 'UNSUBSCRIBE', { ...(deletes && this.#route[0]), id: 'a' })
    this.#ackMode = undefined
    this.#hasQueue = !deletes
  }

  async #publish(step: number): Promise<void> {
    const [, ...destinations] = this.#route
    const isRouted = this.#chance() < 0.9
    const headers = {
      ...pick(this.#chance, HEADERS),
      destination: pick(this.#chance, isRouted ? destinations : UNROUTABLE),
      step: `${step}`,
    }
    const body = Buffer.from(pick(this.#chance, BODIES), 'hex')
    if ((await this.#transact(this.#publisher, 'SEND', headers, body)) && isRouted && this.#hasQueue) this.#ready++
  }

  async #settle(): Promise<void> {
    const at = Math.floor(this.#chance() * this.#held.length)
    const { ack: id, 'message-id': messageId } = (this.#held[at] as StompFrame).headers
    const [command, requeue] = [pick(this.#chance, ['ACK', 'NACK']), pick(this.#chance, [undefined, 'false'])]
    if (!(await this.#transact(this.#subscriber, command, { id, 'message-id': messageId, requeue }))) return
    const settled = this.#ackMode === 'client' ? this.#held.splice(0, at + 1) : this.#held.splice(at, 1)
    if (command === 'NACK' && requeue === undefined) this.#ready += settled.length
  }

  async #receive(): Promise<void> {
    for (; this.#ackMode !== undefined && this.#ready > 0 && this.#held.length < (this.#prefetch || STEPS); this.#ready--) {
      const message = await this.#subscriber.message(this.#delivered++)
      if (this.#ackMode !== 'auto') this.#held.push(message)
      const destination = message.headers['reply-to']
      if (!destination?.includes('amq.gen-')) continue
      await this.#call(this.#subscriber, 'SEND', { destination })
      await this.#publisher.message(this.#replies++)
    }
  }

  /** Sometimes sends the frame in a transaction. Returns whether it has taken effect. */
  async #transact(client: StompClient, command: string, headers: StompHeaders, body?: Buffer): Promise<boolean> {
    const end = pick(this.#chance, ['', '', '', '', 'COMMIT', 'ABORT'])
    const transaction = end === '' ? undefined : 't'
    if (end !== '') await this.#call(client, 'BEGIN', { transaction })
    const confirmed = this.#call(client, command, { ...headers, transaction }, body)
    // The receipt of an aborted message is not sent.
    confirmed.catch(() => {})
    if (end !== '') await this.#call(client, end, { transaction })
    if (end !== 'ABORT') await confirmed
    return end !== 'ABORT'
  }

  #call(client: StompClient, command: string, headers: StompHeaders, body?: Buffer): Promise<void> {
    this.log.push(`    ${command} ${JSON.stringify(headers)}`)
    return client.call(command, JSON.parse(JSON.stringify(headers).replaceAll('$', this.name)) as StompHeaders, body)
  }
}
