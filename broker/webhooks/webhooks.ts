/**
 * The push subscriptions of a node. Each node sends the records of the partitions that it leads, so that nothing has to be agreed upon: when a
 * partition gets another leader, the subscriptions go with it.
 */
import type { MetadataImage } from '../../controller/metadata/image.ts'
import type { StoredSubscription } from '../../controller/metadata/push.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { Broker } from '../broker.ts'
import { Delivery, type PushProgress } from './delivery.ts'
import { Destinations } from './destinations.ts'
import { Endpoint } from './endpoint.ts'
import { type PushAttempt, PushHistory } from './history.ts'
import { testMessage } from './message.ts'

/** How long a node that stops tries to tell the queues what became of the last records. */
const SETTLE_MAX_MS = 1000

export interface NamedProgress {
  /** Of the subscription. */
  readonly name: string
  readonly topic: string
  readonly progress: PushProgress
}

export class Pushes {
  readonly #broker: Broker
  readonly #destinations: Destinations
  /** By the name of the subscription. */
  readonly #deliveries = new Map<string, Delivery>()
  /** By the name of the subscription. Outlives changes of it and of leaders. */
  readonly #histories = new Map<string, PushHistory>()
  /** Those that were stopped, until nothing of theirs is under way. */
  readonly #ending = new Map<Delivery, Promise<void>>()
  readonly #unsubscribe: () => void

  constructor(broker: Broker) {
    this.#broker = broker
    this.#destinations = new Destinations(broker.config.pushAllow)
    let seen: MetadataImage['pushes'] | undefined
    this.#unsubscribe = broker.view.subscribe((image, { changedPartitions, removedTopics }) => {
      if (image.pushes === seen && changedPartitions.length === 0 && removedTopics.length === 0) return
      seen = image.pushes
      this.#review(image)
    })
    this.#review(broker.view.image)
  }

  /** What this node has sent for the subscriptions whose topics it leads partitions of. */
  get progress(): readonly NamedProgress[] {
    return [...this.#deliveries].map(([name, { subscription, progress }]) => ({ name, topic: subscription.topic, progress }))
  }

  /** Sends a request without a record. */
  async test(subscription: StoredSubscription): Promise<PushAttempt> {
    const endpoint = this.#endpointOf(subscription)
    const timeMs = this.#broker.runtime.clock.now()
    const { retryAfter: _, ...posted } = await endpoint.post(testMessage(subscription, timeMs))
    endpoint.close()
    return { timeMs, partition: 0, offset: 0, attempt: 0, ...posted }
  }

  /** Takes no more records. Addresses may answer what is under way until `graceMs` are over. Resolves when all of it is settled. */
  async finish(graceMs: number): Promise<void> {
    this.#stopAll()
    await this.#ended(graceMs)
    for (const delivery of this.#ending.keys()) delivery.giveUp()
    await this.#ended(SETTLE_MAX_MS)
  }

  close(): void {
    this.#stopAll()
    for (const delivery of this.#ending.keys()) delivery.giveUp()
  }

  #stopAll(): void {
    this.#unsubscribe()
    for (const name of [...this.#deliveries.keys()]) this.#stop(name)
  }

  /** Resolves when nothing is under way any more, or after `maxMs`. */
  async #ended(maxMs: number): Promise<void> {
    const { promise, resolve } = Promise.withResolvers<void>()
    const timer = this.#broker.runtime.timers.after(maxMs, resolve)
    await Promise.race([Promise.all(this.#ending.values()), promise])
    timer.cancel()
  }

  #review({ pushes, topics }: MetadataImage): void {
    const { nodeId } = this.#broker.config
    for (const name of [...this.#deliveries.keys()]) if (!pushes.has(name)) this.#stop(name)
    for (const name of this.#histories.keys()) if (!pushes.has(name)) this.#histories.delete(name)
    for (const subscription of pushes.values()) {
      const { name, topic } = subscription
      const led = (topics.get(topic)?.partitions ?? []).flatMap(({ leader }, number) => (leader === nodeId ? [number] : []))
      const present = this.#deliveries.get(name)
      if (present?.subscription === subscription && isSame(present.partitions, led)) continue
      if (present !== undefined) this.#stop(name)
      if (led.length > 0) this.#start(subscription, led)
    }
  }

  #start(subscription: StoredSubscription, partitions: readonly number[]): void {
    const { name } = subscription
    const history = this.#histories.get(name) ?? new PushHistory()
    this.#histories.set(name, history)
    const { log } = this.#broker.runtime
    try {
      const endpoint = this.#endpointOf(subscription)
      this.#deliveries.set(name, new Delivery(this.#broker, { subscription, partitions, endpoint, history }))
    } catch (error) {
      // A newer version may have taken what this one does not understand.
      log.warn('push.not-started', { subscription: name, error: TidemarkError.from(error) })
    }
  }

  #endpointOf({ url, concurrency, timeoutMs }: StoredSubscription): Endpoint {
    const { clock, timers } = this.#broker.runtime
    return new Endpoint({ url, destinations: this.#destinations, clock, timers, connectionsMax: concurrency, timeoutMs })
  }

  #stop(name: string): void {
    const delivery = this.#deliveries.get(name) as Delivery
    this.#deliveries.delete(name)
    delivery.stop()
    const ending = delivery.finished().then(() => void this.#ending.delete(delivery))
    this.#ending.set(delivery, ending)
  }
}

function isSame(one: readonly number[], other: readonly number[]): boolean {
  return one.length === other.length && one.every((number, at) => number === other[at])
}
