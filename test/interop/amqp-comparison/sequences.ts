/**
 * Generates sequences of AMQP operations. A `$` in a name is replaced with a prefix that is unique to each run.
 *
 * The sequences avoid results that depend on timing in RabbitMQ: a channel receives from only one queue, only `$q0` has a dead-letter
 * exchange, its dead-letter queue has no other binding, and a queue with a short TTL is not consumed.
 */
import type { Options } from 'amqplib'
import { type Chance, pick, pickWeighted, streamOf } from '../../support/random.ts'

type Table = Readonly<Record<string, unknown>>

export type Action =
  | { op: 'assertQueue'; options: Options.AssertQueue }
  | { op: 'deleteQueue'; options: Options.DeleteQueue }
  | { op: 'assertExchange'; exchange: string; type: string; options: Options.AssertExchange }
  | { op: 'checkExchange' | 'deleteExchange'; exchange: string; ifUnused: boolean }
  | { op: 'bindQueue' | 'unbindQueue' | 'bindExchange' | 'unbindExchange'; to: string; exchange: string; key: string; table: Table }
  | { op: 'publish'; exchange: string; key: string; count: number; options: Options.Publish }
  | { op: 'consume' | 'get'; noAck: boolean; exclusive: boolean }
  | { op: 'ack' | 'nack' | 'reject'; index: number; multiple: boolean; requeue: boolean }
  | { op: 'transaction'; settle: 'ack' | 'reject'; ends: readonly ('commit' | 'rollback')[] }
  | { op: 'prefetch'; count: number; global: boolean }
  | { op: 'checkQueue' | 'purgeQueue' | 'cancel' | 'recover' | 'ackUnknown' | 'nackAll' | 'closeChannel' | 'closeConnection' }

/** Each connection has one channel per queue. */
export type Operation = Action & { readonly connection: number; readonly queue: string }

export const FEATURES = [
  'durable',
  'temporary',
  'routing',
  'dead-letters',
  'ttl',
  'max-length',
  'single-active',
  'transactions',
  'priorities',
] as const
export type Feature = (typeof FEATURES)[number]

export const SHORT_TTL_MS = 20

const STEPS = 30
const QUEUES = ['$q0', '$q1', '$q2 é:@']
const DEAD_LETTER_QUEUE = '$q1'
const EXCHANGES = ['$x0', '$x1']
const TYPES = ['direct', 'fanout', 'topic', 'topic', 'headers']
const KEYS = ['', 'a', 'a', 'b', 'a.b', 'a.b', 'a.b.c', 'a..b', '.']
const PATTERNS = [...KEYS, '#', '#', '*', 'a.*', 'a.#', '#.b', '*.*', '#.b.#', 'a.*.b', '#.*']
const HEADERS: readonly Table[] = [{}, { a: 1 }, { a: '1' }, { a: 1, b: true }, { a: null }, { 'x-a': 1 }, { a: { '!': 'long', value: 1 } }]
const PROPERTIES: readonly Options.Publish[] = [
  {},
  { persistent: true },
  { contentType: 'text/plain', contentEncoding: 'utf-8', correlationId: 'é', replyTo: 'r', messageId: '', priority: 3 },
  {
    timestamp: 1_700_000_000,
    type: 't',
    appId: 'app',
    headers: { list: [1.5, 'x', { deep: null }], bytes: { '!': 'timestamp', value: 7 } },
  },
]
const TRANSACTION_ENDS = [[], ['commit'], ['commit', 'rollback'], ['rollback', 'commit']] as const
const INVALID_ARGUMENTS: readonly Table[] = [
  { 'x-message-ttl': -1 },
  { 'x-max-length': 'many' },
  { 'x-expires': 0 },
  { 'x-overflow': 'other' },
  { 'x-dead-letter-routing-key': 'a' },
  { 'x-max-priority': 256 },
  { 'x-max-priority': 2, 'x-queue-type': 'quorum' },
]

export function sequenceOf(seed: number, allowed: readonly Feature[]): Operation[] {
  const generator = new Generator(streamOf(seed, 'amqp'), allowed)
  return [...generator.topology, ...Array.from({ length: STEPS }, () => generator.next())].map(avoidListedDifferences)
}

/** Avoids the differences that `docs/clients/amqp.md` lists. */
function avoidListedDifferences(operation: Operation, at: number, all: readonly Operation[]): Operation {
  if (operation.op === 'prefetch' && all.slice(0, at).some((one) => one.op === 'get' && !one.noAck)) return { ...operation, global: false }
  const earlier = all.slice(0, at).filter(({ queue }) => queue === '$q0')
  const overflows = earlier.map((one) => one.op === 'assertQueue' && one.options.arguments['x-overflow'])
  if (overflows.includes('drop-head')) {
    if (operation.op === 'consume' && operation.queue === '$q0') return { ...operation, op: 'get' }
    if (operation.op === 'closeConnection') return { ...operation, op: 'closeChannel' }
  }
  const mayNackBurst = overflows.includes('reject-publish') && earlier.some(({ op }) => op === 'consume')
  return operation.op === 'publish' && mayNackBurst ? { ...operation, count: 1 } : operation
}

class Generator {
  /** The initial declarations and bindings. */
  readonly topology: Operation[] = []
  readonly #chance: Chance
  readonly #features: readonly Feature[]
  readonly #durabilities: readonly boolean[]
  readonly #queues: readonly string[]

  constructor(chance: Chance, allowed: readonly Feature[]) {
    this.#chance = chance
    this.#features = FEATURES.filter((feature) => this.#maybe(feature === 'ttl' ? 0.15 : 0.4) && allowed.includes(feature))
    this.#durabilities = [true, false].filter((durable) => allowed.includes(durable ? 'durable' : 'temporary'))
    this.#queues = QUEUES.slice(0, this.#has('routing') ? 3 : this.#has('dead-letters') ? 2 : 1)
    const add = (action: Action, queue = '$q0'): void => void this.topology.push({ ...action, connection: 0, queue })
    for (const queue of this.#queues) add(this.#declareQueue(queue), queue)
    if (!this.#has('routing')) return
    for (const exchange of EXCHANGES) add(this.#declareExchange(exchange))
    for (let count = 0; count < 5; count++) add(this.#bind())
  }

  next(): Operation {
    const queue = this.#maybe(0.5) ? '$q0' : this.#pick(this.#queues)
    const routing = Number(this.#has('routing'))
    const receiving = Number(!this.#has('ttl') || queue !== '$q0')
    const transactions = receiving * Number(this.#has('transactions') && !this.#has('max-length'))
    const choices: [weight: number, make: () => Action][] = [
      [10 + 10 * routing, () => this.#publish(queue)],
      [9 * receiving, () => ({ op: this.#pick(['consume', 'get']), noAck: this.#maybe(0.2), exclusive: this.#maybe(0.1) })],
      [
        9,
        () => ({
          op: this.#pick(['ack', 'nack', 'reject']),
          index: this.#pick([0, 1, 2]),
          multiple: this.#maybe(0.3),
          requeue: this.#maybe(0.5),
        }),
      ],
      [3, () => ({ op: 'prefetch', count: this.#pick([0, 1, 1, 2, 3]), global: this.#maybe(0.2) })],
      [3, () => ({ op: this.#pick(['cancel', 'closeChannel']) })],
      [3, () => ({ op: this.#pick(['checkQueue', 'purgeQueue', 'recover', 'ackUnknown', 'nackAll', 'closeConnection']) })],
      [3, () => this.#pick(this.topology)],
      [1, () => this.#declareQueue(queue)],
      [0.5, () => ({ op: 'assertQueue', queue: '$invalid', options: { arguments: this.#pick(INVALID_ARGUMENTS) } })],
      [3 * transactions, () => ({ op: 'transaction', settle: this.#pick(['ack', 'reject']), ends: this.#pick(TRANSACTION_ENDS) })],
      [1, () => ({ op: 'deleteQueue', options: { ifEmpty: this.#maybe(0.5), ifUnused: this.#maybe(0.5) } })],
      [3 * routing, () => this.#bind()],
      [2 * routing, () => this.#unbind()],
      [routing, () => this.#declareExchange(this.#anyExchange())],
      [
        2 * routing,
        () => ({ op: this.#pick(['checkExchange', 'deleteExchange']), exchange: this.#anyExchange(), ifUnused: this.#maybe(0.5) }),
      ],
    ]
    const { make } = pickWeighted(
      this.#chance,
      choices.map(([weight, make]) => ({ weight, make })),
    )
    return { connection: Number(this.#maybe(0.2)), queue, ...make() }
  }

  #declareQueue(queue: string): Action {
    const durable = this.#pick(this.#durabilities)
    const table = {
      ...(this.#has('dead-letters') && { 'x-dead-letter-exchange': '', 'x-dead-letter-routing-key': DEAD_LETTER_QUEUE }),
      ...(this.#has('ttl') && { 'x-message-ttl': SHORT_TTL_MS }),
      ...(this.#has('max-length') &&
        !this.#has('ttl') && { 'x-max-length': this.#pick([1, 3]), 'x-overflow': this.#pick(['drop-head', 'reject-publish']) }),
      ...(this.#has('priorities') && { 'x-max-priority': this.#pick([0, 2, 5, 5]) }),
      ...(this.#has('single-active') && { 'x-single-active-consumer': true }),
    }
    const exclusive = !durable && this.#maybe(0.4)
    return { op: 'assertQueue', options: { durable, exclusive, autoDelete: this.#maybe(0.15), arguments: queue === '$q0' ? table : {} } }
  }

  #declareExchange(exchange: string): Action {
    const options = { durable: this.#maybe(0.7), autoDelete: this.#maybe(0.2), internal: this.#maybe(0.05) }
    const alternate = this.#maybe(0.2) && { alternateExchange: this.#pick(EXCHANGES) }
    return { op: 'assertExchange', exchange, type: this.#pick(TYPES), options: { ...options, ...alternate } }
  }

  #anyExchange(): string {
    return this.#pick([...EXCHANGES, ...EXCHANGES, '', 'amq.direct', 'amq.other'])
  }

  #bind(): Action {
    const match = this.#maybe(0.5) && { 'x-match': this.#pick(['all', 'any', 'any', 'all-with-x', 'any-with-x', 'invalid']) }
    const binding = {
      exchange: this.#maybe(0.03) ? '' : this.#pick(EXCHANGES),
      key: this.#pick(PATTERNS),
      table: { ...this.#pick(HEADERS), ...match },
    }
    if (this.#maybe(0.2)) return { op: 'bindExchange', to: this.#pick(EXCHANGES), ...binding }
    const queues = this.#queues.filter((queue) => queue !== DEAD_LETTER_QUEUE || !this.#has('dead-letters'))
    return { op: 'bindQueue', to: this.#pick(queues), ...binding }
  }

  #unbind(): Action {
    const binding = this.#pick(this.topology.filter((operation) => 'to' in operation))
    return { ...binding, op: binding.op === 'bindQueue' ? 'unbindQueue' : 'unbindExchange' }
  }

  #publish(queue: string): Action {
    const isRouted = this.#maybe(this.#has('routing') ? 0.8 : 0.02)
    const copies = isRouted && this.#maybe(0.1) && { [this.#pick(['CC', 'BCC'])]: [this.#pick(KEYS)] }
    const expiration = this.#has('ttl') && this.#maybe(0.2) && { expiration: this.#pick(['3600000', '3600000', '-1', 'soon']) }
    const priority = this.#has('priorities') && { priority: this.#pick([0, 1, 2, 4, 9]) }
    return {
      op: 'publish',
      exchange: isRouted ? this.#pick(EXCHANGES) : '',
      key: isRouted ? this.#pick(KEYS) : queue,
      count: this.#pick([1, 1, 3]),
      options: {
        mandatory: this.#maybe(0.5),
        headers: this.#pick(HEADERS),
        ...this.#pick(PROPERTIES),
        ...copies,
        ...expiration,
        ...priority,
      },
    }
  }

  #has(feature: Feature): boolean {
    return this.#features.includes(feature)
  }

  #maybe(probability: number): boolean {
    return this.#chance() < probability
  }

  #pick<const T>(from: readonly T[]): T {
    return pick(this.#chance, from)
  }
}
