/** Translates the frames of a connected client into calls of one channel, and the channel's events into frames. */
import { ExchangeError } from '../../exchanges/operations/exchange-error.ts'
import type { Channel, ChannelTransaction, Outcome, Session } from '../../exchanges/session-types.ts'
import { checkedName, parseDestination, TEMP_QUEUE } from './destinations.ts'
import { booleanIn, errorFrame, type Frame, quoted, requiredIn } from './frames.ts'
import { propertiesOf } from './properties.ts'
import { Receipts } from './receipts.ts'
import { consumerTagOf, Subscriptions } from './subscriptions.ts'

const TRANSACTIONS_MAX = 100
const NOT_STORED = 'a queue did not store the message, because it is full or unavailable'

export interface CommandHost {
  readonly session: Session
  readonly sessionId: string
  readonly version: string
  isClosing(): boolean
  reply(frame: Buffer): void
  deliver(frame: Buffer): void
  fail(error: unknown, receipt?: string): void
  close(): void
}

interface OpenTransaction {
  readonly work: ChannelTransaction
  /** By delivery tag. */
  readonly outcomes: Map<number, Outcome>
  /** Those of its `SEND` frames, which wait for the commit. */
  readonly receipts: string[]
}

export class Commands {
  readonly #host: CommandHost
  readonly #channel: Channel
  readonly #subscriptions: Subscriptions
  readonly #receipts: Receipts
  readonly #transactions = new Map<string, OpenTransaction>()
  /** Whether the next receipt must wait for a publish or a settlement that has no confirmation of its own. */
  #needsFlush = false

  constructor(host: CommandHost) {
    this.#host = host
    this.#receipts = new Receipts(host.reply)
    this.#channel = host.session.openChannel({
      deliver: (consumerTag, delivery) => host.deliver(this.#subscriptions.deliver(consumerTag, delivery)),
      returned: () => {},
      cancelled: (consumerTag) =>
        this.#reportMissing('the subscription has ended, because its queue is gone', {
          subscription: this.#subscriptions.remove(consumerTag),
        }),
      failed: host.fail,
    })
    this.#subscriptions = new Subscriptions(this.#channel, host.sessionId, host.version)
  }

  get hasTooManyReceipts(): boolean {
    return this.#receipts.isFull
  }

  /** The next frame must wait for the result. */
  async handle(frame: Frame): Promise<void> {
    const receipt = frame.headers.get('receipt')
    switch (frame.command) {
      case 'SEND':
        return this.#send(frame, receipt)
      case 'SUBSCRIBE':
        return this.#subscriptions.subscribe(frame, () => this.#confirm(receipt))
      case 'UNSUBSCRIBE':
        if (await this.#subscriptions.unsubscribe(frame)) break
        return this.#reportMissing(`there is no subscription with ${consumerTagOf(frame)}`, { 'receipt-id': receipt })
      case 'ACK':
        this.#settle(frame, 'ack')
        break
      case 'NACK':
        this.#settle(frame, booleanIn(frame.headers, 'requeue') === false ? 'reject' : 'requeue')
        break
      case 'BEGIN':
        this.#begin(checkedName(requiredIn(frame, 'transaction')))
        break
      case 'COMMIT':
        await this.#commit(this.#end(frame))
        break
      case 'ABORT':
        this.#end(frame).work.rollback()
        break
      case 'DISCONNECT':
        await this.#flush()
        await this.#host.session.close()
        this.#confirm(receipt)
        return this.#host.close()
      default:
        throw new ExchangeError('COMMAND_INVALID', `${quoted(frame.command)} is not a command of a connected client`)
    }
    if (receipt !== undefined && this.#needsFlush) await this.#flush()
    this.#confirm(receipt)
  }

  async #send(frame: Frame, receipt: string | undefined): Promise<void> {
    const { headers, body } = frame
    const destination = parseDestination(requiredIn(frame, 'destination'))
    const transaction = headers.has('transaction') ? this.#transactionIn(frame) : undefined
    let replyTo = headers.get('reply-to')
    if (replyTo?.startsWith(TEMP_QUEUE)) replyTo = await this.#subscriptions.replyQueue(replyTo)
    const message = { exchange: destination.exchange, routingKey: destination.routingKey, properties: propertiesOf(headers, replyTo), body }
    const declared = this.#subscriptions.declare(destination, headers)
    if (declared !== undefined) await declared
    if (receipt !== undefined && this.#needsFlush) await this.#flush()
    if (this.#host.isClosing()) return
    if (transaction !== undefined) {
      transaction.work.publish(message)
      if (receipt !== undefined) transaction.receipts.push(receipt)
    } else if (receipt === undefined) {
      this.#needsFlush = true
      this.#channel.publish(message, false)
    } else {
      const done = this.#receipts.add(receipt)
      this.#channel.publish(message, false, (isStored) =>
        isStored ? done() : this.#host.fail(new ExchangeError('RESOURCE_ERROR', NOT_STORED), receipt),
      )
    }
  }

  #settle(frame: Frame, outcome: Outcome): void {
    const last = this.#subscriptions.tagIn(frame)
    if (frame.headers.has('transaction')) return void this.#transactionIn(frame).outcomes.set(last, outcome)
    this.#needsFlush = true
    for (const tag of this.#subscriptions.take(last)) this.#channel.settle(tag, false, outcome)
  }

  #begin(id: string): void {
    if (this.#transactions.has(id)) throw new ExchangeError('NOT_ALLOWED', `the transaction ${quoted(id)} is already open`)
    if (this.#transactions.size >= TRANSACTIONS_MAX)
      throw new ExchangeError('NOT_ALLOWED', `a connection may have at most ${TRANSACTIONS_MAX} open transactions`)
    this.#transactions.set(id, { work: this.#channel.openTransaction(), outcomes: new Map(), receipts: [] })
  }

  #end(frame: Frame): OpenTransaction {
    const transaction = this.#transactionIn(frame)
    this.#transactions.delete(requiredIn(frame, 'transaction'))
    return transaction
  }

  async #commit({ work, outcomes, receipts }: OpenTransaction): Promise<void> {
    for (const [last, outcome] of outcomes) for (const tag of this.#subscriptions.take(last)) work.settle(tag, outcome)
    await work.commit()
    for (const receipt of receipts) this.#confirm(receipt)
  }

  #transactionIn(frame: Frame): OpenTransaction {
    const id = requiredIn(frame, 'transaction')
    const transaction = this.#transactions.get(id)
    if (transaction === undefined) throw new ExchangeError('NOT_FOUND', `the transaction ${quoted(id)} is not open`)
    return transaction
  }

  #flush(): Promise<void> {
    this.#needsFlush = false
    return this.#channel.flush()
  }

  /** If the connection is closing, an earlier frame may have failed. */
  #confirm(receipt: string | undefined): void {
    if (receipt !== undefined && !this.#host.isClosing()) this.#receipts.add(receipt)()
  }

  /** As in RabbitMQ, a missing subscription does not close the connection. */
  #reportMissing(problem: string, headers: Record<string, string | undefined>): void {
    this.#host.reply(errorFrame(new ExchangeError('NOT_FOUND', problem), headers))
  }
}
