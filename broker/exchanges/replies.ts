/** Direct reply-to: a reply address names a node and a channel, and a reply is delivered there at most once, without a queue. */
import { Batcher } from '../limits/batcher.ts'
import { THIS_NODE } from '../records/router.ts'
import { type ExchangeDeps, randomId } from './services.ts'
import { memoryOf, type QueuedMessage } from './stores/store.ts'

export const REPLY_QUEUE = 'amq.rabbitmq.reply-to'

export function isReplyAddress(name: string): boolean {
  return name.startsWith(`${REPLY_QUEUE}.`)
}

export class Replies {
  readonly #broker: ExchangeDeps
  readonly #receivers = new Map<string, (message: QueuedMessage) => void>()
  readonly #senders = new Map<number, Batcher<QueuedMessage, unknown>>()

  constructor(broker: ExchangeDeps) {
    this.#broker = broker
  }

  /** Returns a new address. It cannot be guessed, so knowing it is the permission to reply. */
  open(receive: (message: QueuedMessage) => void): string {
    const address = `${REPLY_QUEUE}.${this.#broker.config.nodeId}.${randomId(this.#broker)}`
    this.#receivers.set(address, receive)
    return address
  }

  close(address: string): void {
    this.#receivers.delete(address)
  }

  /** An address of another node counts as open while that node runs. */
  isOpen(address: string): boolean {
    const { config, view } = this.#broker
    const nodeId = nodeOf(address)
    return nodeId === config.nodeId ? this.#receivers.has(address) : view.image.nodes.get(nodeId)?.fenced === false
  }

  /** Never rejects, because the loss of a requester must not fail the channel of the responder. */
  async send(message: QueuedMessage): Promise<void> {
    if (!this.isOpen(message.routingKey)) return
    const nodeId = nodeOf(message.routingKey)
    const sender = this.#senders.get(nodeId) ?? new Batcher((messages: readonly QueuedMessage[]) => this.#forward(nodeId, messages))
    this.#senders.set(nodeId, sender)
    await sender.add(message, memoryOf(message))
  }

  receive(messages: readonly QueuedMessage[]): void {
    for (const message of messages) this.#receivers.get(message.routingKey)?.(message)
  }

  #forward(nodeId: number, messages: readonly QueuedMessage[]): Promise<unknown> {
    const { router, runtime } = this.#broker
    return router
      .callNode(THIS_NODE, nodeId, 'ExchangeNodes/DeliverReplies', { messages })
      .catch((error: unknown) => runtime.log.warn('exchanges.replies-lost', { nodeId, count: messages.length, error }))
  }
}

function nodeOf(address: string): number {
  return Number.parseInt(address.slice(REPLY_QUEUE.length + 1), 10)
}
