/** Records what the AMQP clients observe, and checks it. A message's id is `SESSION:NUMBER`, in the order of publishing. */
import type { Delivery, Outcome } from '../../../../broker/exchanges/session-types.ts'
import type { Verdict } from '../verdict.ts'
import { idOf, type PublishResult, type SimSession } from './session.ts'

/** The durable queues that each routing key reaches. */
export const BINDINGS = {
  bulk: ['bulk'],
  events: ['shared', 'single'],
  retries: ['loop'],
  transfers: ['inbox'],
  outputs: ['left', 'right'],
} as const

export type RoutingKey = keyof typeof BINDINGS

/** A transaction acknowledges its inputs in `inbox`, and publishes `INPUT/TRANSACTION` for each to `left` and `right`. */
export interface Transfer {
  readonly outputs: readonly string[]
  state: 'rolled back' | 'unknown' | 'committed'
}

export class AmqpModel {
  readonly transfers: Transfer[] = []
  readonly #verdict: Verdict
  readonly #confirmed = new Map<string, RoutingKey>()
  /** By `QUEUE ID`. A message that was delivered and settled has no holder. */
  readonly #holders = new Map<string, SimSession | undefined>()
  readonly #acknowledged = new Set<string>()
  /** The acknowledgements that a node has confirmed. */
  readonly #receipts = new Set<string>()
  /** The first deliveries of the queue `single`, by consumer. */
  readonly #firstDeliveries = new Map<SimSession, string[]>()

  constructor(verdict: Verdict) {
    this.#verdict = verdict
  }

  published(key: RoutingKey, id: string, result: PublishResult): void {
    this.#verdict.count(`messages ${result}`)
    if (result === 'confirmed') this.#confirmed.set(id, key)
    if (result === 'returned') this.#verdict.fail('binding-missed', `${id} with the key ${key} was returned`)
  }

  delivered(queue: string, session: SimSession, delivery: Delivery): void {
    const key = `${queue} ${idOf(delivery)}`
    const holder = this.#holders.get(key)
    this.#verdict.count(delivery.isRedelivered ? 'redeliveries' : 'first deliveries')
    // Each dead letter is a new message, and a failure can duplicate it. A fenced node can deliver a message that it has already lost.
    if (queue === 'loop' || session.wasFenced) return
    if (this.#receipts.has(key)) this.#verdict.fail('redelivered-after-receipt', `${session.name} received ${key}`)
    if (holder?.isOpen === true && !holder.wasFenced)
      this.#verdict.fail('held-twice', `${session.name} received ${key}, which ${holder.name} holds`)
    if (this.#holders.has(key) && !delivery.isRedelivered)
      this.#verdict.fail('not-redelivered', `${session.name} received ${key} again without the flag`)
    this.#holders.set(key, session)
    if (queue === 'single' && !delivery.isRedelivered)
      this.#firstDeliveries.set(session, [...(this.#firstDeliveries.get(session) ?? []), idOf(delivery)])
  }

  settled(queue: string, session: SimSession, delivery: Delivery, outcome: Outcome): void {
    const key = `${queue} ${idOf(delivery)}`
    if (this.#holders.get(key) === session) this.#holders.set(key, undefined)
    if (outcome === 'ack') this.#acknowledged.add(key)
    if (outcome === 'reject') this.#verdict.count('rejections')
  }

  receipted(queue: string, delivery: Delivery): void {
    this.#verdict.count('receipts')
    this.#receipts.add(`${queue} ${idOf(delivery)}`)
  }

  /** `logs` has the committed records of each queue's topic. All queues with consumers have drained. */
  judge(logs: ReadonlyMap<string, readonly string[]>): void {
    const isConfirmed = (id: string): boolean => this.#confirmed.has(id)
    for (const [id, key] of this.#confirmed)
      for (const queue of BINDINGS[key])
        if (!this.#acknowledged.has(`${queue} ${id}`)) this.#verdict.fail('lost', `no consumer of ${queue} has acknowledged ${id}`)
    for (const queue of ['bulk', 'shared', 'single', 'inbox']) this.checkSequence(`the topic ${queue}`, logs.get(queue) ?? [], isConfirmed)
    for (const [{ name }, ids] of this.#firstDeliveries) this.checkSequence(`the deliveries to ${name}`, ids, isConfirmed)
    this.#checkTransfers(logs)
  }

  /** No client publishes an id twice. A message without a confirmation may be stored late. */
  checkSequence(subject: string, ids: readonly string[], isConfirmed: (id: string) => boolean): void {
    this.#verdict.compare('sequences', () => {
      const [seen, last] = [new Set<string>(), new Map<string, number>()]
      for (const id of ids) {
        const [publisher = '', number] = id.split(':')
        if (seen.has(id)) this.#verdict.fail('duplicate', `${id} is twice in ${subject}`)
        else if (isConfirmed(id)) {
          if (Number(number) < (last.get(publisher) ?? 0)) this.#verdict.fail('reordered', `${id} follows a later message in ${subject}`)
          last.set(publisher, Number(number))
        }
        seen.add(id)
      }
      return ids.length === 0 ? 'empty' : 'exact'
    })
  }

  #checkTransfers(logs: ReadonlyMap<string, readonly string[]>): void {
    const stored = BINDINGS.outputs.map((queue) => new Set(logs.get(queue)))
    for (const { outputs, state } of this.transfers) {
      const found = stored.flatMap((ids) => outputs.map((id) => ids.has(id)))
      const isCommitted = state === 'unknown' ? found[0] === true : state === 'committed'
      this.#verdict.count(`transactions ${state}`)
      if (found.includes(!isCommitted)) this.#verdict.fail('not-atomic', `${outputs.join()} (${state}) are stored: ${found.join()}`)
    }
    for (const queue of BINDINGS.outputs) {
      const byInput = Map.groupBy(logs.get(queue) ?? [], (id) => id.split('/')[0])
      for (const id of logs.get('inbox') ?? []) {
        const count = byInput.get(id)?.length ?? 0
        if (count !== 1) this.#verdict.fail('not-atomic', `${id} has ${count} outputs in ${queue}`)
      }
    }
  }
}
