/** A client's session with one channel. It takes the place of a transport, so it runs in the node's process, and pauses and dies with it. */
// Preload lazily imported modules, because loading one from the real disk during a run takes real time.
import { textField } from '../../../../broker/exchanges/operations/text-fields.ts'
import type { FieldValue } from '../../../../broker/exchanges/message.ts'
import { ExchangeError } from '../../../../broker/exchanges/operations/exchange-error.ts'
import { encodeProperties } from '../../../../broker/exchanges/operations/field-codec.ts'
import { openSession } from '../../../../broker/exchanges/operations/open-session.ts'
import type { Channel, DeclaredQueue, Delivery, QueueDeclaration, Session } from '../../../../broker/exchanges/session-types.ts'
import { nodeContext } from '../../../../broker/records/node-context.ts'
import type { NodeRun } from '../../../../protocol/gen/tidemark/v1/topology.ts'
import '../../job-modules.ts'
import type { SimNode } from '../../node.ts'
import type { SimProcess } from '../../process.ts'

/** `unknown` means that the session has ended first. */
export type PublishResult = 'confirmed' | 'nacked' | 'returned' | 'unknown'

type Arguments = Readonly<Record<string, string | number | boolean>>

const PROPERTIES = encodeProperties({ deliveryMode: 2 })

export class SimSession {
  readonly name: string
  readonly node: NodeRun
  isOpen = true
  consumerTag = ''
  /** The error that has ended the session. */
  error: ExchangeError | undefined
  /** The cluster has fenced the node or demoted it for a broken link. That ends its sessions, but the node may not know that yet. */
  wasFenced = false
  readonly #process: SimProcess
  readonly #session: Session
  readonly #channel: Channel
  readonly #ended = Promise.withResolvers<undefined>()
  readonly #returned = new Set<string>()
  #deliver: (delivery: Delivery) => void = () => {}

  private constructor(name: string, node: NodeRun, process: SimProcess, session: Session) {
    this.name = name
    this.node = node
    this.#process = process
    this.#session = session
    this.#channel = session.openChannel({
      deliver: (_, delivery) => this.isOpen && this.#deliver(delivery),
      returned: ({ body }) => void this.#returned.add(String(body)),
      cancelled: () => this.close(),
      failed: (error) => this.close(error),
    })
    process.onDeath(() => this.close())
  }

  static async open({ life, nodeId, isUp }: SimNode, name: string): Promise<SimSession> {
    const broker = life?.inside?.broker()
    if (life === undefined || broker === undefined || !isUp || life.process.isPaused) throw new Error(`node ${nodeId} is down`)
    const events = { blocked: () => {}, failed: (error: ExchangeError) => opened.close(error) }
    const session = await openSession(nodeContext(broker, name), broker, '/', events)
    const opened: SimSession = new SimSession(name, broker.exchanges.topology.thisNode, life.process, session)
    return opened
  }

  /** Calls the channel after a delay. An error closes the session. Rejects if the session has ended. */
  async call<Result>(method: (channel: Channel) => Result | Promise<Result>, delayMs = 0): Promise<Result> {
    const run = async (): Promise<{ readonly result: Result } | undefined> => {
      await new Promise<void>((resolve) => this.#process.timers.after(delayMs, resolve))
      return this.isOpen ? { result: await method(this.#channel) } : undefined
    }
    const outcome = await Promise.race([run().catch((error: unknown) => this.close(ExchangeError.from(error))), this.#ended.promise])
    if (outcome === undefined) throw this.error ?? new ExchangeError('CONNECTION_FORCED', 'the session has ended')
    return outcome.result
  }

  sleep(delayMs: number): Promise<void> {
    return this.call(() => {}, delayMs)
  }

  declare(name: string, table: Arguments = {}, flags: Partial<QueueDeclaration> = {}): Promise<DeclaredQueue> {
    const fields = new Map(Object.entries(table).map(([key, value]) => [key, fieldOf(value)]))
    const declaration = { name, passive: false, durable: true, exclusive: false, autoDelete: false, arguments: fields, ...flags }
    return this.call((channel) => channel.declareQueue(declaration))
  }

  /** Binds to `amq.direct`, through which all messages are published. */
  bind(destination: string, routingKey: string): Promise<void> {
    const binding = { source: 'amq.direct', destination, destinationType: 'queue', routingKey, arguments: new Map() } as const
    return this.call((channel) => channel.bind(binding))
  }

  /** Never rejects. In a transaction there is no confirmation. */
  publish(routingKey: string, id: string): Promise<PublishResult> {
    const message = { exchange: 'amq.direct', routingKey, properties: PROPERTIES, body: Buffer.from(id) }
    return this.call((channel) => new Promise<boolean>((confirm) => channel.publish(message, true, confirm))).then(
      (isStored) => (this.#returned.has(id) ? 'returned' : isStored ? 'confirmed' : 'nacked'),
      () => 'unknown',
    )
  }

  consume(queue: string, prefetch: number, deliver: (delivery: Delivery) => void): Promise<void> {
    this.#deliver = deliver
    return this.call((channel) => {
      channel.setPrefetch(prefetch, false)
      return channel.consume(
        { queue, consumerTag: '', noAck: false, exclusive: false, arguments: new Map() },
        (tag) => (this.consumerTag = tag),
      )
    })
  }

  close(error?: ExchangeError): void {
    if (!this.isOpen) return
    this.isOpen = false
    this.error = error
    this.#ended.resolve(undefined)
    this.#process.run(() => void this.#session.close())
  }
}

export function idOf({ message }: Delivery): string {
  return String(message.body)
}

function fieldOf(value: Arguments[string]): FieldValue {
  if (typeof value === 'string') return textField(value)
  return typeof value === 'number' ? { type: 'I', value } : { type: 't', value }
}
