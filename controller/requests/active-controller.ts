/**
 * Sends requests to the active controller, either directly in this process or by forwarding them to another node.
 *
 * The response to a forwarded request is delayed until this node's image includes the change, so that a client that creates a topic
 * immediately finds it on this node.
 */
import { formatAddress } from '../../protocol/naming/addresses.ts'
import { isConnectFailure } from '../../protocol/grpc/error-wire.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { Runtime } from '../../runtime/runtime.ts'
import type { Controller } from '../controller.ts'
import type { MetadataView } from '../feed/metadata-view.ts'
import type { PeerAddress, PeerChannels, UnaryResult } from '../peers/peer-channels.ts'
import { decodeResponse, encodeRequest, methodOf } from './request-codec.ts'
import type { ControllerCall, RequestOf, ResponseOf, WireRequestOf, WireResponseOf } from './requests.ts'

/** Timeout for client and admin requests. */
const CALL_TIMEOUT_MS = 10_000

/** Timeout for a node's own requests. It is short so that a hung call does not delay the next one. */
const NODE_CALL_TIMEOUT_MS = 1500

/** A node's requests that never wait for a commit. */
const NODE_READS: ReadonlySet<ControllerCall> = new Set<ControllerCall>(['heartbeat', 'readMetadataVersion'])

/**
 * A node's requests that wait for a commit, and are retried until they succeed. Their timeout doubles whenever it expires. With a fixed one,
 * a slow controller would commit every attempt after the node has abandoned it.
 */
const NODE_WRITES: ReadonlySet<ControllerCall> = new Set<ControllerCall>([
  'registerNode',
  'alterPartitions',
  'distrustReplicas',
  'allocateProducerIds',
])
const NODE_WRITE_TIMEOUT_MAX_MS = 60_000

/** Maximum time that a response waits for the local image to catch up. */
const CATCH_UP_TIMEOUT_MS = 5000

/** Delay between attempts while there is no active controller. */
const ELECTION_RETRY_MS = 100

/** Maximum number of nodes to try for one request. */
const ATTEMPTS_MAX = 4

export interface ActiveControllerParts {
  readonly runtime: Pick<Runtime, 'clock' | 'timers'>
  /** This node's controller, if it runs one. */
  readonly local: () => Controller | undefined
  readonly view: MetadataView
  readonly channels: PeerChannels
  /** The last known address of the active controller. */
  readonly leader: () => PeerAddress | undefined
  /** Nodes to try when the active controller's address is unknown. */
  readonly contacts: () => readonly PeerAddress[]
}

export interface SendOptions {
  /** The request was forwarded by another node and must not be forwarded again. */
  readonly isForwarded?: boolean
  /** Aborted when the caller cancels the request. */
  readonly signal?: AbortSignal | undefined
  /** How long to wait for a controller election if there is no active controller. */
  readonly electionWaitMs?: number
  /** False if this node does not follow the metadata log yet, so that the response must not wait for its image. */
  readonly isFollowing?: boolean
}

export class ActiveController {
  readonly #parts: ActiveControllerParts
  #nextContact = 0
  /** The timeout of `NODE_WRITES` for the controller that received the last one. */
  #writeTimeout = { address: '', ms: NODE_CALL_TIMEOUT_MS }

  constructor(parts: ActiveControllerParts) {
    this.#parts = parts
  }

  /**
   * Sends a request to the active controller and returns the response. Rejects with that controller's error, or with `NOT_CONTROLLER` or
   * `UNAVAILABLE` if no active controller can be reached.
   */
  async send<Call extends ControllerCall>(call: Call, request: RequestOf<Call>, options: SendOptions = {}): Promise<ResponseOf<Call>> {
    const { clock, timers } = this.#parts.runtime
    const untilMs = clock.monotonic() + (options.electionWaitMs ?? 0)
    for (;;) {
      try {
        return await this.#sendOnce(call, request, options)
      } catch (error) {
        const { code, outcome } = TidemarkError.from(error)
        const isElecting = code === 'NOT_CONTROLLER' && outcome !== 'indeterminate' && options.signal?.aborted !== true
        if (!isElecting || clock.monotonic() + ELECTION_RETRY_MS > untilMs) throw error
        await new Promise<void>((resolve) => timers.after(ELECTION_RETRY_MS, resolve))
      }
    }
  }

  async #sendOnce<Call extends ControllerCall>(call: Call, request: RequestOf<Call>, options: SendOptions): Promise<ResponseOf<Call>> {
    const local = this.#parts.local()
    if (local !== undefined && (local.leadership.isActive || options.isForwarded)) {
      const handler = local[call] as (request: RequestOf<Call>, signal?: AbortSignal) => Promise<ResponseOf<Call>>
      return handler.call(local, request, options.signal)
    }
    if (options.isForwarded) throw new TidemarkError('NOT_CONTROLLER', 'this node is not a controller', { outcome: 'failed' })
    return decodeResponse(call, await this.#forward(call, encodeRequest(call, request), options))
  }

  async #forward<Call extends ControllerCall>(
    call: Call,
    request: WireRequestOf<Call>,
    { signal, isFollowing = true }: SendOptions,
  ): Promise<WireResponseOf<Call>> {
    const { channels } = this.#parts
    let address = this.#parts.leader()
    let last = new TidemarkError('NOT_CONTROLLER', 'no active controller is known', { outcome: 'failed', retryAfterMs: 100 })
    let isWrongCluster = true
    let contactIndex: number | undefined
    for (let attempt = 0; attempt < ATTEMPTS_MAX; attempt++) {
      if (address === undefined) {
        contactIndex = this.#nextContact++
        address = this.#contactAt(contactIndex)
      }
      if (address === undefined) break
      try {
        const { response, version } = await this.#call(channels, address, call, request, signal)
        // Keep a contact that works. With strict rotation, the second of two dependent requests could reach the same unusable node on
        // every retry.
        this.#nextContact = contactIndex ?? this.#nextContact
        if (version > 0 && isFollowing) await this.#parts.view.waitForVersion(version - 1, { timeoutMs: CATCH_UP_TIMEOUT_MS })
        return response
      } catch (error) {
        last = TidemarkError.from(error)
        // An old address may now belong to a node of another cluster. This node is in the wrong cluster only if every attempt reports that.
        isWrongCluster &&= last.code === 'INCONSISTENT_CLUSTER_ID'
        // Try another node only if this one cannot have executed the request. Otherwise only the caller can decide whether a retry is safe.
        if (last.code !== 'NOT_CONTROLLER' && last.code !== 'INCONSISTENT_CLUSTER_ID' && !isConnectFailure(last)) throw last
        address = last.code === 'NOT_CONTROLLER' ? last.leader : undefined
      }
    }
    if (last.code === 'INCONSISTENT_CLUSTER_ID' && isWrongCluster) throw last
    throw last.code === 'NOT_CONTROLLER' ? last : controllerUnreachable(last)
  }

  async #call<Call extends ControllerCall>(
    channels: PeerChannels,
    peer: PeerAddress,
    call: Call,
    request: WireRequestOf<Call>,
    signal: AbortSignal | undefined,
  ): Promise<UnaryResult<WireResponseOf<Call>>> {
    const send = (timeoutMs: number) =>
      channels.call(peer, methodOf(call), request, { timeoutMs, isForwarded: true, ...(signal && { signal }) })
    if (!NODE_WRITES.has(call)) return send(NODE_READS.has(call) ? NODE_CALL_TIMEOUT_MS : CALL_TIMEOUT_MS)
    const { clock } = this.#parts.runtime
    const address = formatAddress(peer.host, peer.port)
    const sentAtMs = clock.monotonic()
    try {
      return await send(this.#writeTimeout.address === address ? this.#writeTimeout.ms : NODE_CALL_TIMEOUT_MS)
    } finally {
      const ms = Math.min(NODE_WRITE_TIMEOUT_MAX_MS, Math.max(NODE_CALL_TIMEOUT_MS, 2 * (clock.monotonic() - sentAtMs)))
      this.#writeTimeout = { address, ms }
    }
  }

  #contactAt(index: number): PeerAddress | undefined {
    const contacts = this.#parts.contacts()
    return contacts[index % Math.max(1, contacts.length)]
  }
}

/** Creates the error for an unreachable controller. The message omits the address that failed, which means nothing to the client. */
function controllerUnreachable(cause: TidemarkError): TidemarkError {
  return new TidemarkError(
    'NOT_CONTROLLER',
    'this node cannot reach an active controller: other nodes are not responding, and too few may be running to elect one',
    {
      cause,
      outcome: 'failed',
      retryAfterMs: 100,
    },
  )
}
