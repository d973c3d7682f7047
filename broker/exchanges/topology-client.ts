/** Changes the topology, and ensures that no node routes with an older one afterwards. */
import { allBrokers } from '../../controller/metadata/lookup.ts'
import { findEntry, type Topology, type TopologyEntry } from '../../controller/metadata/topology.ts'
import type { TopologyChange, TopologyResult } from '../../protocol/gen/tidemark/v1/controller.ts'
import type { NodeRun, StoredQueue } from '../../protocol/gen/tidemark/v1/topology.ts'
import { sleep } from '../../protocol/retry.ts'
import { Batcher } from '../limits/batcher.ts'
import { THIS_NODE } from '../records/router.ts'
import { ExchangeError, type ExchangeErrorCode } from './operations/exchange-error.ts'
import { CALL_TIMEOUT_MS, type ExchangeDeps } from './services.ts'

export const METADATA_WAIT_MS = 2000
const RETRY_MS = 50
/** An upper bound for the size of a change without its arguments. */
const CHANGE_BYTES = 2048

type QueueChange = Pick<TopologyChange, 'ifUnchanged' | 'finalUploads'>

export class TopologyClient {
  readonly #broker: ExchangeDeps
  /** Workers that reconnect together would overflow the controller's request queue. */
  readonly #changes = new Batcher((changes: readonly TopologyChange[]) => this.#send([...changes]))
  readonly #barriers = new Batcher<undefined, void>(() => this.#awaitNodes())
  /** The last topology that has reached all nodes. */
  #propagated: Topology | undefined

  constructor(broker: ExchangeDeps) {
    this.#broker = broker
  }

  get thisNode(): NodeRun {
    const { nodeId } = this.#broker.config
    return { nodeId, nodeEpoch: this.#broker.view.image.nodes.get(nodeId)?.nodeEpoch ?? 0 }
  }

  /** Resolves when no fenced node can still route with an older topology. Skips the nodes that were fenced after `existing` was added. */
  async awaitStaleLeases(existing?: TopologyEntry): Promise<void> {
    const { runtime, staleLeases, view } = this.#broker
    for (const [nodeId, { untilMs, topology }] of new Map(staleLeases)) {
      if (existing !== undefined && findEntry(topology, existing) !== undefined) continue
      while (staleLeases.has(nodeId) && runtime.clock.monotonic() < untilMs) {
        this.#broker.checkServing()
        if (view.image.nodes.get(nodeId)?.fenced === false && (await this.#hasApplied(nodeId, view.image.version))) break
        await sleep(RETRY_MS, runtime.timers)
      }
    }
  }

  /** Resolves when this node has every change that was confirmed to a client. */
  async refresh(): Promise<void> {
    if (!this.#broker.hasMetadataLease()) await this.#retried(() => this.#broker.catchUp.requireSync())
  }

  async add(entry: TopologyEntry): Promise<void> {
    const { stateMemory } = this.#broker
    if (entry.$case === 'consumer') stateMemory.checkNeeded('add a consumer')
    else stateMemory.checkNew(`declare the ${entry.$case}`, entry.value.arguments.length)
    // Waiting only afterwards would use up the period of `x-expires`.
    if (entry.$case === 'queue') await this.awaitStaleLeases()
    await this.#alter(entry, false, false)
    if (entry.$case !== 'consumer') await this.awaitStaleLeases()
  }

  remove(entry: TopologyEntry, ifUnused = false, options?: QueueChange): Promise<void> {
    return this.#alter(entry, true, ifUnused, options)
  }

  /** Sets the deletion condition of a queue, unless its revision has changed. */
  update(value: StoredQueue): Promise<void> {
    return this.#alter({ $case: 'queue', value }, false, false, { ifUnchanged: true })
  }

  /** Resolves when every other node has this node's topology, or has lost its metadata lease. */
  propagate(): Promise<void> {
    return this.#barriers.add(undefined)
  }

  async #alter(entry: TopologyEntry, removed: boolean, ifUnused: boolean, options?: QueueChange): Promise<void> {
    const change = { record: { entry, removed }, ifUnused, ...options }
    const results = await this.#changes.add(change, CHANGE_BYTES + (entry.$case === 'consumer' ? 0 : entry.value.arguments.length))
    const { refusal, reason } = results.get(change) as TopologyResult
    if (refusal !== '') throw new ExchangeError(refusal as ExchangeErrorCode, reason)
    await this.propagate()
  }

  async #send(changes: TopologyChange[]): Promise<Map<TopologyChange, TopologyResult | undefined>> {
    const { controller, catchUp } = this.#broker
    const { results } = await this.#retried(() => controller.send('alterTopology', { changes }))
    // The response does not prove that this node has applied the changes.
    await this.#retried(() => catchUp.requireSync())
    return new Map(changes.map((change, at) => [change, results[at]]))
  }

  async #awaitNodes(): Promise<void> {
    const { image } = this.#broker.view
    if (image.topology === this.#propagated) return
    await Promise.all(allBrokers(image).map(({ nodeId }) => this.#awaitNode(nodeId, image.version)))
    this.#propagated = image.topology
  }

  /** A failover outlasts a metadata lease, and a node cannot renew its lease without the version. */
  async #awaitNode(nodeId: number, metadataVersion: number): Promise<void> {
    const { router, runtime, view } = this.#broker
    const untilMs = runtime.clock.monotonic() + router.failoverMs
    while (view.image.nodes.get(nodeId)?.fenced === false && runtime.clock.monotonic() < untilMs) {
      this.#broker.checkServing()
      if (await this.#hasApplied(nodeId, metadataVersion)) return
      await sleep(RETRY_MS, runtime.timers)
    }
  }

  #hasApplied(nodeId: number, metadataVersion: number): Promise<boolean> {
    const options = { timeoutMs: METADATA_WAIT_MS }
    return this.#broker.router.callNode(THIS_NODE, nodeId, 'ExchangeNodes/AwaitMetadata', { metadataVersion }, options).then(
      () => true,
      () => false,
    )
  }

  /** Outlasts a request to a controller that hangs. */
  #retried<Result>(attempt: () => Promise<Result>): Promise<Result> {
    return this.#broker.router.retry(THIS_NODE, CALL_TIMEOUT_MS + this.#broker.router.failoverMs, attempt)
  }
}
