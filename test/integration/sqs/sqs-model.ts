/**
 * A model of one SQS queue with the behaviour that Amazon documents. It checks what clients observe against these rules:
 *
 * - A message stays in its queue until it is deleted, dead-lettered or expired, and is not delivered while it is in flight.
 * - Every delivery increments its receive count, which never exceeds the `maxReceiveCount` of the current redrive policy.
 * - It moves only to the target of a policy whose `maxReceiveCount` it has reached.
 * - A FIFO queue delivers it only after the earlier messages of its group have left the queue.
 */
import type { Message } from '@aws-sdk/client-sqs'
import { expect } from 'vitest'

export interface Policy {
  readonly target: string
  readonly maxReceiveCount: number
}

export interface ModelMessage {
  readonly body: string
  readonly group: string
  /** Every consumer fails to process it. */
  readonly isPoison: boolean
  receiveCount: number
  isInFlight: boolean
  /** The dead-letter queues to which it may have moved since its last delivery. */
  readonly targets: Set<string>
}

export class SqsModel {
  /** The messages that are not known to have left the queue, in the order of sending. */
  readonly remaining = new Map<string, ModelMessage>()
  readonly #isFifo: boolean
  #policy: Policy | undefined

  constructor(isFifo: boolean) {
    this.#isFifo = isFifo
  }

  /** The messages that are not waiting for an earlier one of their group. */
  get deliverable(): ModelMessage[] {
    return [...this.remaining.values()].filter((message) => this.#predecessors(message).length === 0)
  }

  sent(body: string, group: string, isPoison: boolean): void {
    this.remaining.set(body, { body, group, isPoison, receiveCount: 0, isInFlight: false, targets: new Set() })
  }

  setPolicy(policy: Policy | undefined): void {
    this.#policy = policy
    for (const message of this.remaining.values()) this.#applyPolicy(message)
  }

  received(delivery: Message): ModelMessage {
    const message = this.#find(delivery)
    const { body } = message
    expect(message.isInFlight, `${body} is in flight`).toBe(false)
    expect(Number(delivery.Attributes?.ApproximateReceiveCount), `receive count of ${body}`).toBe(++message.receiveCount)
    expect(message.receiveCount, `receives of ${body}`).toBeLessThanOrEqual(this.#policy?.maxReceiveCount ?? Number.POSITIVE_INFINITY)
    const overtaken = this.#predecessors(message).filter(({ targets }) => targets.size === 0)
    expect(overtaken, `overtaken by ${body}`).toEqual([])
    message.isInFlight = true
    message.targets.clear()
    return message
  }

  returned(delivery: Message): void {
    const message = this.#find(delivery)
    message.isInFlight = false
    this.#applyPolicy(message)
  }

  deleted(delivery: Message): void {
    this.remaining.delete(this.#find(delivery).body)
  }

  deadLettered(letter: Message, target: string): void {
    expect([...this.#find(letter).targets], `allowed targets of ${letter.Body}`).toContain(target)
    this.deleted(letter)
  }

  #find({ Body = '' }: Message): ModelMessage {
    return this.remaining.get(Body) ?? expect.unreachable(`${Body} has already left the queue`)
  }

  #applyPolicy({ isInFlight, receiveCount, targets }: ModelMessage): void {
    if (this.#policy !== undefined && !isInFlight && receiveCount >= this.#policy.maxReceiveCount) targets.add(this.#policy.target)
  }

  #predecessors(message: ModelMessage): ModelMessage[] {
    const group = [...this.remaining.values()].filter((other) => other.group === message.group)
    return this.#isFifo ? group.slice(0, group.indexOf(message)) : []
  }
}
