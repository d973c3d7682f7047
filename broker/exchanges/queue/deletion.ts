/**
 * Deletes a queue on a condition. The controller checks for consumers, but only the home knows whether a queue is empty or has expired. Such
 * a deletion is therefore announced in the metadata before the check, and a publish or a use that the check may have missed cancels it.
 */
import { allBrokers } from '../../../controller/metadata/lookup.ts'
import { consumersOf, findQueue, isRunning } from '../../../controller/metadata/topology-lookup.ts'
import type { DeleteTopicsRequest, TopicResults } from '../../../controller/requests/requests.ts'
import type { StoredQueue } from '../../../protocol/gen/tidemark/v1/topology.ts'
import { waitAtMost } from '../../../protocol/retry.ts'
import { isError } from '../../../runtime/identity.ts'
import { nodeContext } from '../../records/node-context.ts'
import { THIS_NODE } from '../../records/router.ts'
import { titleOf } from '../names.ts'
import { ExchangeError } from '../operations/exchange-error.ts'
import type { ExchangeDeps } from '../services.ts'
import type { TopologyClient } from '../topology-client.ts'

type Condition = 'empty' | 'expired'

/** How long a deletion waits for an upload to the archive that is making progress. */
const UPLOAD_MAX_MS = 60_000

export class Deletion {
  readonly #broker: ExchangeDeps
  readonly #topology: TopologyClient
  readonly #queue: StoredQueue
  /** The condition that was announced when the queue was deleted. */
  finalCondition: string | undefined
  /** This node's consumers that are being removed, including the deletion that may follow. */
  readonly #departures = new Map<string, PromiseWithResolvers<void>>()
  #isCancelling = false

  constructor(broker: ExchangeDeps, topology: TopologyClient, queue: StoredQueue) {
    this.#broker = broker
    this.#topology = topology
    this.#queue = queue
  }

  /** Must be called as soon as a consumer starts to leave, and be followed by `endDeparture`. */
  beginDeparture(consumerId: string): void {
    if (this.#queue.autoDelete) this.#departures.getOrInsertComputed(consumerId, () => Promise.withResolvers())
  }

  endDeparture(consumerId: string): void {
    this.#departures.get(consumerId)?.resolve()
    this.#departures.delete(consumerId)
  }

  /** The wait is limited, because a consumer's channel first writes its pending messages, which a full queue can block. */
  awaitDepartures(): Promise<void> {
    const { runtime, router } = this.#broker
    return waitAtMost(runtime.timers, router.failoverMs, Promise.all(this.#departures.values().map(({ promise }) => promise)))
  }

  /**
   * Completes the auto-deletion that the loss of a consumer has started on any node. A client that reconnects would otherwise declare the
   * old queue, and find it deleted when it consumes.
   */
  async awaitAutoDelete(): Promise<void> {
    const { view, router } = this.#broker
    const { autoDelete, resource, id, node: home, session } = this.#queue
    if (!autoDelete || session !== '') return
    const consumers = [...(view.image.topology.consumers.get(resource)?.values() ?? [])]
    // A durable queue is deleted only after its last consumer was removed, so the metadata no longer names that node.
    const nodes = consumers.length === 0 && home === undefined ? allBrokers(view.image) : consumers.flatMap(({ node }) => node ?? [])
    const nodeIds = new Set(nodes.filter((node) => isRunning(view.image, node)).map(({ nodeId }) => nodeId))
    const request = { resource, id, call: { $case: 'departures', value: true } } as const
    const options = { kind: 'read', timeoutMs: router.failoverMs } as const
    const calls = Array.from(nodeIds, (nodeId) => router.callNode(THIS_NODE, nodeId, 'ExchangeNodes/CallQueueHome', request, options))
    const responses = await Promise.allSettled(calls)
    const lost = consumers.filter(({ node }) => !isRunning(view.image, node))
    await Promise.all(lost.map((value) => this.#topology.remove({ $case: 'consumer', value })))
    // A node that has deleted the queue refuses the call at once, possibly before this node knows of the deletion.
    if (responses.some(({ status }) => status === 'rejected')) await this.#broker.catchUp.sync()
  }

  /** Rejects with `PRECONDITION_FAILED` if the queue is kept, as does `deleteIf`. */
  deleteIfUnused(): Promise<void> {
    return this.#delete(this.#queue, true, false)
  }

  async deleteIf(condition: Condition, ifUnused: boolean, holds: () => boolean | Promise<boolean>): Promise<void> {
    await this.#announce(condition)
    const announced = this.#current
    await this.#topology.propagate()
    await this.#topology.awaitStaleLeases()
    try {
      if (announced?.deletionCondition !== condition || !(await holds())) throw this.#refusal(`not ${condition}`)
      await this.#delete(announced, ifUnused, true)
    } catch (error) {
      // The leader would otherwise refuse the next write.
      if (announced?.deletionCondition === 'empty' && condition === 'empty' && this.#current?.revision === announced.revision)
        await this.#announce(undefined).catch(() => {})
      if (this.#current !== undefined) throw error
    }
  }

  /** If false, every deletion on this condition will see the operations that have completed. Otherwise the caller must `cancel`. */
  mayBePending(condition: Condition): boolean {
    return !this.#broker.hasMetadataLease() || (this.#current?.deletionCondition ?? this.finalCondition) === condition
  }

  /** Returns false if the queue is already deleted. */
  async cancel(condition: Condition): Promise<boolean> {
    await this.#topology.refresh()
    if (this.#current?.deletionCondition === condition) await this.#announce(undefined)
    return this.#current !== undefined
  }

  /** Lets the retry of a write succeed that the partition leader has refused. Never rejects, because that retry calls it again. */
  async cancelForWrite(): Promise<void> {
    if (this.#isCancelling) return
    this.#isCancelling = true
    await this.cancel('empty').catch(() => {})
    this.#isCancelling = false
  }

  get #current(): StoredQueue | undefined {
    const current = findQueue(this.#broker.view.image, this.#queue.resource)
    return current?.id === this.#queue.id ? current : undefined
  }

  /** Has no effect after a concurrent announcement, which also invalidates the previous one. */
  async #announce(deletionCondition: Condition | undefined): Promise<void> {
    const current = this.#current
    if (current !== undefined) await this.#topology.update({ ...current, deletionCondition })
  }

  async #delete(value: StoredQueue, ifUnused: boolean, ifUnchanged: boolean): Promise<void> {
    const { config, view, router } = this.#broker
    const commit = async ({ finalUploads }: DeleteTopicsRequest): Promise<TopicResults> => {
      await this.#topology.remove({ $case: 'queue', value }, ifUnused, { ifUnchanged, finalUploads })
      return { topics: [{ name: value.resource, error: undefined }] }
    }
    // The upload blocks publishers, so it must not start for a queue that will be kept.
    if (ifUnused && consumersOf(view.image, value.resource).length > 0) throw this.#refusal('in use')
    const request = { names: [value.resource], asOfVersion: view.image.version }
    if (value.node !== undefined || config.archive.url === '' || config.archive.keptMs === 0) {
      await commit(request)
      return
    }
    const context = nodeContext(this.#broker, 'AMQP queue deletions')
    await router
      .retry(context, UPLOAD_MAX_MS, () => this.#broker.deleteArchivedTopics(context, request, commit))
      .catch((error: unknown) => {
        throw isError(error) && error.cause instanceof ExchangeError ? error.cause : error
      })
  }

  #refusal(reason: string): ExchangeError {
    return new ExchangeError('PRECONDITION_FAILED', `${titleOf('queue', this.#queue)} ${reason}`)
  }
}
