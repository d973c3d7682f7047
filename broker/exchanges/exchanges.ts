/** The state of the exchanges on one node. It is loaded by the first session, or when the metadata has a queue. */
import type { MetadataDelta, MetadataImage } from '../../controller/metadata/image.ts'
import { responsibleNode } from '../../controller/metadata/lookup.ts'
import { consumersOf, findQueue, isRunning } from '../../controller/metadata/topology-lookup.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { StoredQueue } from '../../protocol/gen/tidemark/v1/topology.ts'
import type { Timer } from '../../runtime/runtime.ts'
import { ExchangeError } from './operations/exchange-error.ts'
import { homeOf, LiveQueue, type QueueHost } from './queue/live-queue.ts'
import { Replies } from './replies.ts'
import { type ExchangeDeps, Usage } from './services.ts'
import { MemoryStore } from './stores/memory-store.ts'
import { STUCK_MS } from './stores/store.ts'
import { TopologyClient } from './topology-client.ts'

const TICK_MS = 1000
const REMOVALS_PER_TICK = 500

export interface OpenSession {
  readonly blockedSinceMs: number | undefined
  /** Checks the permissions of its consumers again. */
  authorize(): void
  /** Fails the channels whose leases cannot be extended. */
  checkLeases(nowMs: number): void
  fail(error: unknown): void
  /** Like `fail`, but the connection closes without waiting for its publishes and settlements. */
  abandon(error: unknown): void
}

interface LinkStatus {
  forwardingError(): TidemarkError | undefined
}

export class Exchanges implements QueueHost {
  readonly broker: ExchangeDeps
  readonly usage: Usage = new Usage()
  readonly topology: TopologyClient
  readonly replies: Replies
  /** By id, as are the queues. */
  readonly sessions: Map<string, OpenSession> = new Map()
  readonly queues: Map<string, LiveQueue> = new Map()
  /** The consumers of this node's sessions, including those that are being added. */
  readonly consumerIds: Set<string> = new Set()
  readonly #status: LinkStatus
  #timer: Timer | undefined
  readonly #unsubscribe: () => void
  #applied: MetadataImage
  #isCleaning = false
  /** The number of consecutive ticks without a metadata lease. */
  #isolatedTicks = 0
  #closed: TidemarkError | undefined

  constructor(broker: ExchangeDeps & { readonly status: LinkStatus }) {
    this.broker = broker
    this.#status = broker.status
    this.topology = new TopologyClient(broker)
    this.replies = new Replies(broker)
    this.#applied = broker.view.image
    this.#unsubscribe = broker.view.subscribe((image, delta) => this.#apply(image, delta))
  }

  /** Starts the periodic work if the cluster has a queue or this node a session. */
  start(): void {
    if (this.#closed !== undefined || this.broker.view.image.topology.queues.size + this.sessions.size === 0) return
    this.#timer ??= this.broker.runtime.timers.every(TICK_MS, () => this.#tick())
  }

  get memoryBytes(): number {
    return this.usage.temporaryBytes + this.usage.retainedBytes
  }

  /**
   * Set if the node cannot serve sessions: it is behind a broken link, or has had no controller for longer than a failover. In that case
   * it has probably been fenced, and cannot learn that.
   */
  get isolation(): TidemarkError | undefined {
    if (this.broker.hasMetadataLease() || this.#isolatedTicks * TICK_MS <= this.broker.router.failoverMs)
      return this.#status.forwardingError()
    return new TidemarkError('UNAVAILABLE', 'the node cannot reach a controller; connect to another node')
  }

  /** `stored` must be from the current metadata. */
  queueOf(stored: StoredQueue): LiveQueue {
    if (this.#closed !== undefined) throw this.#closed
    let queue = this.queues.get(stored.id)
    if (queue === undefined) {
      queue = new LiveQueue(this, stored)
      this.queues.set(stored.id, queue)
    }
    return queue
  }

  keepQueue(stored: StoredQueue): void {
    void this.queueOf(stored).deletion.cancelForWrite()
  }

  close(reason: TidemarkError): void {
    this.#closed = reason
    this.#timer?.cancel()
    this.#unsubscribe()
    for (const session of this.sessions.values()) session.fail(reason)
    for (const queue of this.queues.values()) queue.close(reason)
  }

  #apply(image: MetadataImage, { changedNodes, removedTopics, changedAccess, changedPartitions }: MetadataDelta): void {
    // The other nodes now remove this node's consumers and temporary queues, and requeue its messages. A snapshot can skip a fencing.
    const own = changedNodes.find(({ nodeId }) => nodeId === this.broker.config.nodeId)
    if (own?.fenced === true || (own?.fencedVersion ?? 0) > this.#applied.version)
      for (const session of this.sessions.values()) session.fail(new TidemarkError('UNAVAILABLE', 'the node has left its cluster'))
    // After a demotion for a broken link, the homes requeue this node's messages.
    if (own !== undefined) this.#abandonIfIsolated()
    if (changedAccess.length > 0) for (const session of this.sessions.values()) session.authorize()
    if (changedPartitions.length > 0) for (const queue of this.queues.values()) queue.reviewLeader()
    const { queues, consumers } = this.#applied.topology
    this.#applied = image
    if (queues !== image.topology.queues) this.start()
    if (queues === image.topology.queues && consumers === image.topology.consumers && changedNodes.length + removedTopics.length === 0)
      return
    for (const [id, queue] of this.queues) {
      const { resource } = queue.stored
      if (findQueue(image, resource)?.id !== id) {
        this.queues.delete(id)
        queue.deletion.finalCondition = queues.get(resource)?.deletionCondition
        queue.close()
      } else if (consumers.get(resource) !== image.topology.consumers.get(resource)) {
        queue.upkeep?.touch()
        // The next active consumer must begin with the messages of its predecessor.
        if (queue.options.hasSingleConsumer) void queue.recover().then(() => queue.dispatcher.applyConsumers())
        else queue.dispatcher.applyConsumers()
      }
    }
  }

  #tick(): void {
    const { view, config, runtime } = this.broker
    this.#isolatedTicks = this.broker.hasMetadataLease() ? 0 : this.#isolatedTicks + 1
    this.#abandonIfIsolated()
    for (const session of this.sessions.values()) session.checkLeases(runtime.clock.monotonic())
    for (const stored of view.image.topology.queues.values())
      if (homeOf(this.broker, stored) === config.nodeId && findQueue(view.image, stored.resource) !== undefined) this.queueOf(stored)
    for (const queue of this.queues.values()) queue.tick(runtime.clock.monotonic())
    if (!this.#isCleaning && this.broker.hasMetadataLease()) void this.#clean()
  }

  /** An orderly close would wait for the unreachable nodes. Instead, `#clean` removes the consumers and the exclusive queues. */
  #abandonIfIsolated(): void {
    const { isolation } = this
    if (isolation === undefined) return
    for (const session of this.sessions.values()) session.abandon(isolation)
    this.sessions.clear()
    this.consumerIds.clear()
  }

  /** The next tick repeats a removal that has failed. */
  async #clean(): Promise<void> {
    this.#isCleaning = true
    await Promise.allSettled(this.#removals().take(REMOVALS_PER_TICK))
    this.#isCleaning = false
  }

  /** Starts to remove the expired and stuck queues, and the entries whose session, node or topic is gone. */
  *#removals(): Generator<Promise<void>> {
    const { image } = this.broker.view
    const { nodeId } = this.broker.config
    const isResponsible = responsibleNode(image) === nodeId
    for (const value of image.topology.queues.values()) {
      const queue = this.queues.get(value.id)
      const isExpired = (): boolean => queue?.upkeep?.isExpired === true
      const hasLostSession = value.node?.nodeId === nodeId && value.session !== '' && !this.sessions.has(value.session)
      if (hasLostSession || (isResponsible && findQueue(image, value.resource) === undefined))
        yield this.topology.remove({ $case: 'queue', value })
      else if (queue !== undefined && isExpired()) yield queue.deletion.deleteIf('expired', true, isExpired)
      else if (queue?.store instanceof MemoryStore && queue.store.isStuck && hasSubscriber(image, value)) yield this.#closeSubscriber(queue)
    }
    for (const consumers of image.topology.consumers.values())
      for (const value of consumers.values())
        if (value.node?.nodeId === nodeId ? !this.consumerIds.has(value.id) : isResponsible && !isRunning(image, value.node))
          yield this.topology.remove({ $case: 'consumer', value })
  }

  /** Closes the connection of an exclusive queue. The removal cancels the consumers of any other. */
  #closeSubscriber({ stored, subject }: LiveQueue): Promise<void> {
    const reason = `${subject.name} is deleted, because it is full and none of its messages was consumed for ${STUCK_MS / 1000} s`
    this.broker.runtime.log.warn('exchange.subscriber-closed', { reason })
    this.sessions.get(stored.session)?.fail(new ExchangeError('RESOURCE_ERROR', reason))
    return this.topology.remove({ $case: 'queue', value: stored })
  }
}

/** Whether a temporary queue would end with its current clients, who are notified of its deletion. Any other may be awaiting its consumers. */
function hasSubscriber(image: MetadataImage, { session, autoDelete, resource }: StoredQueue): boolean {
  return session !== '' || (autoDelete && consumersOf(image, resource).length > 0)
}
