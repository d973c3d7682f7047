/** Replicates the metadata log to a node that is not a controller, by long polling any controller. */
import { formatAddress } from '../../protocol/naming/addresses.ts'
import { fromErrorDetail } from '../../protocol/grpc/error-wire.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { ControllerService, type FetchMetadataResponse } from '../../protocol/gen/tidemark/v1/controller.ts'
import { doubledMs } from '../../protocol/retry.ts'
import type { Runtime, Timer } from '../../runtime/runtime.ts'
import type { MetadataView } from './metadata-view.ts'
import type { PeerAddress, PeerChannels } from '../peers/peer-channels.ts'
import type { QuorumVoter } from '../requests/requests.ts'

const POLL_MS = 5000
const POLL_TIMEOUT_MS = POLL_MS + 3000
/** A working controller delivers a committed change within this time. */
const DELIVERY_MS = 250
/** The backoff after a failed poll doubles up to `RETRY_MS`. It starts low, because a failover reaches this node through the next poll. */
const RETRY_FIRST_MS = 10
const RETRY_MS = 200
/** Number of consecutive failed polls per log line, about five seconds' worth. A few failures are normal during a controller failover. */
const FAILURES_PER_REPORT = 25

export interface MetadataObserverParts {
  readonly runtime: Pick<Runtime, 'clock' | 'timers' | 'random' | 'log'>
  readonly nodeId: number
  readonly view: MetadataView
  readonly channels: PeerChannels
  /** The initial controller addresses. */
  readonly contacts: readonly PeerAddress[]
  /** The cluster id in the node's data directory. Empty if it has not joined a cluster yet. */
  readonly clusterId: string
}

export class MetadataObserver {
  readonly #parts: MetadataObserverParts
  readonly #failed: PromiseWithResolvers<Error> = Promise.withResolvers<Error>()
  #voters: readonly QuorumVoter[] = []
  #controllerId = -1
  #contactIndex = 0
  #failuresInARow = 0
  #isClosed = false
  /** Aborts the poll in flight. */
  #abort = new AbortController()
  /** False from an abandoned poll until the next one has ended, so that a snapshot that takes long to download still arrives. */
  #mayAbandon = true
  #wake: PromiseWithResolvers<void> | undefined
  #backoffTimer: Timer | undefined
  readonly #loop: Promise<void>

  constructor(parts: MetadataObserverParts) {
    this.#parts = parts
    this.#loop = this.#follow()
  }

  /** Resolves with the error if replication fails permanently. */
  get failed(): Promise<Error> {
    return this.#failed.promise
  }

  /** The active controller's node id, or -1 if unknown. */
  get controllerId(): number {
    return this.#controllerId
  }

  get voters(): readonly QuorumVoter[] {
    return this.#voters
  }

  /** The addresses to poll: the controllers listed in the last response, then the configured addresses in case that list is outdated. */
  get #contacts(): readonly PeerAddress[] {
    const all = [...this.#voters.filter(({ host }) => host !== ''), ...this.#parts.contacts]
    return [...new Map(all.map((contact) => [formatAddress(contact.host, contact.port), contact])).values()]
  }

  /**
   * Called after each heartbeat, with the active controller's metadata version or with undefined if that controller did not respond. Polls
   * another controller if the current one may have stalled, because it would otherwise keep this node's metadata stale until the poll times
   * out.
   */
  async expect(version: number | undefined): Promise<void> {
    const { view } = this.#parts
    const poll = this.#abort
    if (version !== undefined && view.image.version < version) await view.waitForVersion(version - 1, { timeoutMs: DELIVERY_MS })
    const polled = this.#voters.find(({ host, port }) => host === this.#polled?.host && port === this.#polled.port)
    const isSuspect = version === undefined ? polled?.nodeId === this.#controllerId : view.image.version < version
    if (isSuspect && this.#mayAbandon) poll.abort()
  }

  get #polled(): PeerAddress | undefined {
    const contacts = this.#contacts
    return contacts[this.#contactIndex % Math.max(1, contacts.length)]
  }

  async close(): Promise<void> {
    this.#isClosed = true
    this.#abort.abort()
    this.#backoffTimer?.cancel()
    this.#wake?.resolve()
    await this.#loop
  }

  async #follow(): Promise<void> {
    const { runtime, view } = this.#parts
    while (!this.#isClosed) {
      const sentAtMs = runtime.clock.monotonic()
      const { version } = view.image
      try {
        this.#applyResponse(await this.#poll())
        // A controller that knows no leader may be cut off from the quorum. It would keep responding without new batches, so poll another.
        if (this.#controllerId < 0) throw new TidemarkError('UNAVAILABLE', 'the polled controller has no known leader')
        // A healthy controller parks the poll when it has nothing new. An immediate empty response means that it is shutting down or
        // broken.
        if (view.image.version === version && runtime.clock.monotonic() - sentAtMs < RETRY_MS)
          throw new TidemarkError('UNAVAILABLE', 'the polled controller responded immediately without new metadata')
        this.#failuresInARow = 0
      } catch (error) {
        if (this.#isClosed) return
        if (TidemarkError.is(error) && (error.code === 'DATA_DIR_INVALID' || error.code === 'INCONSISTENT_CLUSTER_ID')) {
          this.#failed.resolve(error)
          return
        }
        runtime.log.debug('metadata.unreached', { error })
        if (++this.#failuresInARow % FAILURES_PER_REPORT === 0) {
          const addresses = this.#contacts.map(({ host, port }) => formatAddress(host, port))
          runtime.log.info('cluster.unreached', { addresses, error: TidemarkError.from(error).message })
        }
        this.#contactIndex++
        const backoffMs = doubledMs(RETRY_FIRST_MS, this.#failuresInARow - 1, RETRY_MS)
        await this.#sleep(backoffMs * (0.5 + runtime.random.float()))
      }
    }
  }

  async #poll(): Promise<FetchMetadataResponse> {
    const { nodeId, view, clusterId } = this.#parts
    const { channels } = this.#parts
    const address = this.#polled
    if (address === undefined) throw new TidemarkError('UNAVAILABLE', 'no controller is known')
    const request = { clusterId: view.image.clusterId || clusterId, nodeId, fromOffset: view.image.version, maxWaitMs: POLL_MS }
    if (!this.#isClosed) this.#abort = new AbortController()
    const { signal } = this.#abort
    try {
      return (await channels.call(address, ControllerService.fetchMetadata, request, { timeoutMs: POLL_TIMEOUT_MS, signal })).response
    } finally {
      this.#mayAbandon = !signal.aborted
    }
  }

  #applyResponse({ error, clusterId, controllerId, snapshot, batches, voters }: FetchMetadataResponse): void {
    if (this.#isClosed) return
    if (error !== undefined) throw fromErrorDetail(error)
    const { view } = this.#parts
    const localClusterId = view.image.clusterId || this.#parts.clusterId
    if (localClusterId !== '' && clusterId !== '' && clusterId !== localClusterId)
      throw new TidemarkError(
        'INCONSISTENT_CLUSTER_ID',
        `node ${this.#parts.nodeId} belongs to cluster ${localClusterId}, but the controller belongs to cluster ${clusterId}`,
      )
    if (snapshot !== undefined && snapshot.version <= view.image.version)
      throw new TidemarkError(
        'UNAVAILABLE',
        `a controller sent a snapshot of metadata version ${snapshot.version}, but this node already has version ${view.image.version}`,
      )
    this.#controllerId = controllerId
    this.#voters = voters
    if (snapshot !== undefined) view.load(snapshot)
    for (const batch of batches) view.apply(view.image.version, batch)
  }

  async #sleep(ms: number): Promise<void> {
    const wake = Promise.withResolvers<void>()
    this.#wake = wake
    this.#backoffTimer = this.#parts.runtime.timers.after(ms, () => wake.resolve())
    await wake.promise
  }
}
