/** Validates, routes and stores the messages of one channel, in order. */
import { type Access, ANONYMOUS, FULL_ACCESS } from '../../access/access.ts'
import type { Message, Properties } from '../message.ts'
import { ExchangeError } from '../operations/exchange-error.ts'
import { decodeProperties, encodeProperties } from '../operations/field-codec.ts'
import type { LiveQueue } from '../queue/live-queue.ts'
import { isReplyAddress, REPLY_QUEUE } from '../replies.ts'
import { route, routingKeysOf } from '../routing.ts'
import type { ChannelEvents, Confirm } from '../session-types.ts'
import { ttlOf } from '../stores/message-records.ts'
import { type AppendResult, memoryOf, type QueuedMessage, sizeOf } from '../stores/store.ts'
import type { Scope } from './scope.ts'

export interface Publication {
  readonly message: QueuedMessage
  /** The properties as the client has sent them, with `BCC`. */
  readonly sent: Buffer
  /** Omitted while the publication waits, because decoded headers can take many times their size. */
  readonly decoded?: Properties
  readonly isMandatory: boolean
}

export function heldPublication({ message, sent, isMandatory }: Publication): {
  readonly publication: Publication
  readonly bytes: number
} {
  return { publication: { message, sent, isMandatory }, bytes: memoryOf(message) + (sent === message.properties ? 0 : sent.length) }
}

/** A message on its way to one queue, or without a queue to a reply address. */
export interface Copy {
  readonly queue: LiveQueue | undefined
  readonly message: QueuedMessage
}

export class Publisher {
  readonly #scope: Scope
  readonly #events: ChannelEvents
  /** The messages that wait for current metadata. */
  readonly #unrouted: { readonly publication: Publication; readonly bytes: number; readonly confirm: Confirm | undefined }[] = []
  #unwrittenBytes = 0
  #idle: PromiseWithResolvers<void> | undefined

  constructor(scope: Scope, events: ChannelEvents) {
    this.#scope = scope
    this.#events = events
  }

  prepare({ exchange, routingKey, properties, body }: Message, isMandatory: boolean, replyAddress: string | undefined): Publication {
    // RabbitMQ reports a missing exchange first, and in a transaction before the commit.
    if (this.#scope.broker.hasMetadataLease()) this.#checkExchange(exchange)
    const decoded = decodeProperties(properties)
    const { headers, userId, replyTo } = decoded
    const { principal } = this.#scope.context.access
    // Without authentication, a client can claim any name anyway.
    const isAnyUser = principal === ANONYMOUS && this.#scope.broker.guard?.control.isEnforced !== true
    if (userId !== undefined && !isAnyUser && principal !== `User:${userId}`)
      throw invalid(`user_id property set to '${userId}' but the authenticated user is ${principal}`)
    if (replyTo === REPLY_QUEUE && replyAddress === undefined)
      throw invalid(`fast reply consumer does not exist: consume from ${REPLY_QUEUE} first`)
    for (const name of ['CC', 'BCC']) if ((headers?.get(name)?.type ?? 'A') !== 'A') throw invalid(`the ${name} header must be an array`)
    const message = { exchange, routingKey, properties, body, ttlMs: ttlOf(decoded), delayMs: 0, path: [] }
    if (replyTo === REPLY_QUEUE || headers?.has('BCC') === true) {
      const visible = headers && new Map([...headers].filter(([name]) => name !== 'BCC'))
      message.properties = encodeProperties({ ...decoded, headers: visible, replyTo: replyTo === REPLY_QUEUE ? replyAddress : replyTo })
    }
    this.#scope.node.usage.published++
    return { message, sent: properties, decoded, isMandatory }
  }

  publish(publication: Publication, confirm: Confirm | undefined): void {
    if (this.#unrouted.length === 0 && this.#scope.broker.hasMetadataLease()) return this.#store(publication, confirm)
    const held = heldPublication(publication)
    // The waiting messages are routed together, so their copies must count already. The old topology gives an estimate.
    const bytes = held.bytes * Math.max(1, this.#queuesOf(publication, FULL_ACCESS).size)
    this.#addUnwritten(bytes)
    if (this.#unrouted.push({ publication: held.publication, bytes, confirm }) === 1) void this.#storeUnrouted()
  }

  /** Authorizes the message before any copy is written, and returns an unroutable message to the client. The metadata must be current. */
  route(publication: Publication): Copy[] {
    const { message, isMandatory } = publication
    const scope = this.#scope
    const { exchange, routingKey } = message
    this.#checkExchange(exchange)
    const copies: Copy[] = []
    if (exchange === '' && isReplyAddress(routingKey) && scope.node.replies.isOpen(routingKey)) copies.push({ queue: undefined, message })
    for (const [stored, delayMs] of this.#queuesOf(publication, scope.context.access))
      copies.push({ queue: scope.node.queueOf(stored), message: delayMs === 0 ? message : { ...message, delayMs } })
    scope.flow.count('producer_byte_rate', copies.length * sizeOf(message))
    if (copies.length > 0) return copies
    scope.node.usage.unroutable++
    if (isMandatory) this.#events.returned(message)
    return copies
  }

  /** Calls `done` with the worst result. */
  write(copies: readonly Copy[], done: (result: AppendResult) => void): void {
    const { replies, usage } = this.#scope.node
    let left = copies.length
    let worst: AppendResult = 'stored'
    if (left === 0) return done(worst)
    const bytes = copies.reduce((sum, { message }) => sum + memoryOf(message), 0)
    const written = (result: AppendResult, queue?: LiveQueue): void => {
      if (result !== 'stored' && typeof worst === 'string')
        worst = result === 'full' || queue === undefined ? result : this.#scope.visibleError(queue, result)
      if (--left > 0) return
      if (worst !== 'stored') usage.refused++
      done(worst)
      this.#addUnwritten(-bytes)
    }
    this.#addUnwritten(bytes)
    for (const { queue, message } of copies) {
      if (queue === undefined) void replies.send(message).then(() => written('stored'))
      else queue.append(message, (result) => written(result, queue))
    }
  }

  /** Resolves when no message is in flight. */
  async flush(): Promise<void> {
    if (this.#unwrittenBytes === 0) return
    this.#idle ??= Promise.withResolvers()
    await this.#idle.promise
  }

  #queuesOf({ message: { exchange, routingKey }, sent, decoded }: Publication, sender: Access): ReturnType<typeof route> {
    const { broker, virtualHost } = this.#scope
    const { headers } = decoded ?? decodeProperties(sent)
    return route(broker.view.image, virtualHost, exchange, routingKeysOf(routingKey, headers), headers, sender)
  }

  #checkExchange(name: string): void {
    if (name !== '' && this.#scope.exchange('write', name).internal)
      throw new ExchangeError('ACCESS_REFUSED', `cannot publish to internal ${this.#scope.title('exchange', name)}`)
  }

  #store(publication: Publication, confirm: Confirm | undefined): void {
    this.write(this.route(publication), (result) => {
      if (typeof result === 'string') return confirm?.(result === 'stored')
      // A negative confirmation cannot state a reason, so it is used only if publishing again can succeed.
      const error = ExchangeError.from(result)
      if (confirm !== undefined && (error.code === 'CONNECTION_FORCED' || error.code === 'RESOURCE_ERROR')) confirm(false)
      else this.#events.failed(error)
    })
  }

  async #storeUnrouted(): Promise<void> {
    const release = (count: number): void => this.#addUnwritten(-this.#unrouted.splice(0, count).reduce((sum, { bytes }) => sum + bytes, 0))
    const batch = [...this.#unrouted]
    try {
      await this.#scope.node.topology.refresh()
      for (const { publication, confirm } of batch) this.#store(publication, confirm)
    } catch (error) {
      this.#events.failed(ExchangeError.from(error))
      return release(this.#unrouted.length)
    }
    const hasMore = this.#unrouted.length > batch.length
    release(batch.length)
    if (hasMore) void this.#storeUnrouted()
  }

  #addUnwritten(bytes: number): void {
    this.#unwrittenBytes += bytes
    this.#scope.flow.addUnwritten(bytes)
    if (this.#unwrittenBytes > 0) return
    this.#idle?.resolve()
    this.#idle = undefined
  }
}

function invalid(problem: string): ExchangeError {
  return new ExchangeError('PRECONDITION_FAILED', problem)
}
