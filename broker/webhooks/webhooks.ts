/**
 * Runs the webhook deliveries of a node. Each node delivers the partitions that it leads, so no coordination is needed: when leadership
 * moves, delivery moves with it.
 */
import type { MetadataImage } from '../../controller/metadata/image.ts'
import type { StoredSubscription } from '../../controller/metadata/webhooks.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { PushAttempt, PushProgress } from '../../protocol/gen/tidemark/v1/push.ts'
import { groupConfigOf } from '../groups/group-config.ts'
import { Delivery, type DeliveryDeps } from './delivery.ts'
import { Destinations } from './destinations.ts'
import { Endpoint } from './endpoint.ts'
import { WebhookHistory } from './history.ts'
import { testMessage } from './message.ts'
import { blockedReason } from './permissions.ts'

/** How long a node that is shutting down waits for the last records to be settled. */
const SETTLE_MAX_MS = 1000

export interface NamedProgress {
  /** The name of the webhook. */
  readonly name: string
  readonly topic: string
  readonly progress: PushProgress
}

/** The state of a webhook as this node sees it. */
export interface WebhookStatus {
  readonly name: string
  readonly topic: string
  /** The error that blocks the webhook, or this node's part of it. Undefined while a user has paused it. */
  readonly error: string | undefined
  readonly isBackingOff: boolean
}

export class Webhooks {
  readonly #broker: DeliveryDeps
  readonly #destinations: Destinations
  /** The running deliveries, by webhook name. */
  readonly #deliveries = new Map<string, Delivery>()
  /**
   * The counters and recent requests of each webhook, by name. They are kept when a delivery restarts after a webhook update or a leader
   * change.
   */
  readonly #histories = new Map<string, WebhookHistory>()
  /** Stopped deliveries that still have unsettled records. */
  readonly #draining = new Map<Delivery, Promise<void>>()
  /** The errors of the webhooks that this node could not start. */
  readonly #startErrors = new WeakMap<StoredSubscription, string>()
  readonly #unsubscribe: () => void

  constructor(broker: DeliveryDeps) {
    this.#broker = broker
    this.#destinations = new Destinations(broker.config.pushAllow)
    let lastWebhooks: MetadataImage['pushes'] | undefined
    this.#unsubscribe = broker.view.subscribe((image, { changedPartitions, removedTopics, changedGroups }) => {
      for (const group of changedGroups) {
        const history = this.#histories.get(group)
        if (history !== undefined && !groupConfigOf(image, group).paused) history.isGone = false
      }
      if (image.pushes === lastWebhooks && changedPartitions.length === 0 && removedTopics.length === 0) return
      lastWebhooks = image.pushes
      this.#reconcile(image)
    })
  }

  start(): void {
    this.#reconcile(this.#broker.view.image)
  }

  /** This node's statistics for each webhook that it is delivering. */
  get progress(): readonly NamedProgress[] {
    return [...this.#deliveries].map(([name, { webhook, progress }]) => ({ name, topic: webhook.topic, progress }))
  }

  get statuses(): WebhookStatus[] {
    const { guard, view } = this.#broker
    return [...view.image.pushes.values()].map((webhook) => {
      const { name, topic } = webhook
      if (groupConfigOf(view.image, name).paused) {
        const gone = `it was paused because its endpoint responded with 410 Gone; resume it with \`tidemark webhook resume ${name}\``
        return { name, topic, error: this.#histories.get(name)?.isGone === true ? gone : undefined, isBackingOff: false }
      }
      const delivery = this.#deliveries.get(name)
      const error = blockedReason(guard, view.image, webhook) ?? this.#startErrors.get(webhook) ?? delivery?.error
      return { name, topic, error, isBackingOff: delivery?.isBackingOff === true }
    })
  }

  /** Shortens the backoffs of the circuit breakers, for the test clock. */
  skip(ms: number): void {
    for (const delivery of this.#deliveries.values()) delivery.skip(ms)
  }

  /** Sends a test request without a record. */
  async test(webhook: StoredSubscription): Promise<PushAttempt> {
    const endpoint = this.#endpointOf(webhook)
    const timeMs = this.#broker.time.now()
    const { retryAfter: _, ...result } = await endpoint.post(testMessage(webhook, timeMs))
    endpoint.close()
    return { timeMs, partition: 0, offset: 0, attempt: 0, ...result }
  }

  /**
   * Graceful shutdown: stops leasing records, gives requests in flight `graceMs` to complete, then aborts the rest and waits for them to be
   * settled.
   */
  async finish(graceMs: number): Promise<void> {
    this.#stopAll()
    await this.#awaitDrained(graceMs)
    for (const delivery of this.#draining.keys()) delivery.abort()
    await this.#awaitDrained(Math.min(SETTLE_MAX_MS, graceMs / 2))
  }

  close(): void {
    this.#stopAll()
    for (const delivery of this.#draining.keys()) delivery.abort()
  }

  #stopAll(): void {
    this.#unsubscribe()
    for (const name of [...this.#deliveries.keys()]) this.#stop(name)
  }

  /** Resolves when all stopped deliveries have finished, or after `maxMs`. */
  async #awaitDrained(maxMs: number): Promise<void> {
    const { promise, resolve } = Promise.withResolvers<void>()
    const timer = this.#broker.runtime.timers.after(maxMs, resolve)
    await Promise.race([Promise.all(this.#draining.values()), promise])
    timer.cancel()
  }

  #reconcile({ pushes, topics }: MetadataImage): void {
    const { nodeId } = this.#broker.config
    for (const name of [...this.#deliveries.keys()]) if (!pushes.has(name)) this.#stop(name)
    for (const name of this.#histories.keys()) if (!pushes.has(name)) this.#histories.delete(name)
    for (const webhook of pushes.values()) {
      const { name, topic } = webhook
      const ledPartitions = (topics.get(topic)?.partitions ?? []).flatMap(({ leader }, number) => (leader === nodeId ? [number] : []))
      const current = this.#deliveries.get(name)
      if (current?.webhook === webhook && samePartitions(current.partitions, ledPartitions)) continue
      if (current !== undefined) this.#stop(name)
      if (ledPartitions.length > 0) this.#start(webhook, ledPartitions)
    }
  }

  #start(webhook: StoredSubscription, partitions: readonly number[]): void {
    const { name } = webhook
    const history = this.#histories.get(name) ?? new WebhookHistory()
    this.#histories.set(name, history)
    const { log } = this.#broker.runtime
    try {
      const endpoint = this.#endpointOf(webhook)
      this.#deliveries.set(name, new Delivery(this.#broker, { webhook, partitions, endpoint, history }))
    } catch (error) {
      // Log the error and skip this webhook. A newer version may have accepted settings that this version does not support.
      this.#startErrors.set(webhook, `node ${this.#broker.config.nodeId} cannot start it: ${TidemarkError.from(error).message}`)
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
    const drained = delivery.finished().then(() => void this.#draining.delete(delivery))
    this.#draining.set(delivery, drained)
  }
}

function samePartitions(one: readonly number[], other: readonly number[]): boolean {
  return one.length === other.length && one.every((number, at) => number === other[at])
}
