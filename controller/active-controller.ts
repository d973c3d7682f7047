/**
 * Asks the active controller, wherever it is: in this process, or on another node, to which the request is passed on.
 *
 * The answer of another node is held back until this node knows what the request changed. Whoever creates a topic then finds it here.
 */
import { isUnreached } from '../protocol/error-wire.ts'
import { TidemarkError } from '../protocol/errors.ts'
import type { Runtime } from '../runtime/runtime.ts'
import type { Controller } from './controller.ts'
import type { MetadataView } from './metadata-view.ts'
import type { PeerAddress, PeerChannels } from './peer-channels.ts'
import { CODECS, methodOf, type WireRequestOf, type WireResponseOf } from './request-codec.ts'
import type { ControllerCall, RequestOf, ResponseOf } from './requests.ts'

/** How long a request of a client or an operator waits for an answer. */
const CALL_TIMEOUT_MS = 10_000

/** The same for the calls that keep a node in the cluster: one that hangs must not hold up the next one. */
const NODE_CALL_TIMEOUT_MS = 1500
const NODE_CALLS: ReadonlySet<ControllerCall> = new Set<ControllerCall>([
  'registerNode',
  'heartbeat',
  'alterPartitions',
  'distrustReplicas',
  'allocateProducerIds',
  'readMetadataVersion',
])

/** The longest time for which an answer is held back. */
const CATCH_UP_TIMEOUT_MS = 5000

/** Between two attempts while there is no active controller. */
const ELECTION_LOOK_MS = 100

/** Nodes that are asked one after the other before the request is given up. */
const ATTEMPTS_MAX = 4

export interface ActiveControllerParts {
  readonly runtime: Pick<Runtime, 'clock' | 'timers'>
  /** The controller of this node, if it has one. */
  readonly local: () => Controller | undefined
  readonly view: MetadataView
  readonly channels: () => Promise<PeerChannels>
  /** Where the active controller is, as far as this node knows. */
  readonly leader: () => PeerAddress | undefined
  /** Nodes that may know where it is. */
  readonly contacts: () => readonly PeerAddress[]
}

export interface AskOptions {
  /** Another node has passed the request on, so it is answered here or not at all. */
  readonly isForwarded?: boolean
  /** Aborted when the asker gives up. */
  readonly signal?: AbortSignal | undefined
  /** How long to wait for an active controller while there is none. */
  readonly electionWaitMs?: number
}

export class ActiveController {
  readonly #parts: ActiveControllerParts
  #nextContact = 0

  constructor(parts: ActiveControllerParts) {
    this.#parts = parts
  }

  /** Rejects as the active controller does, and with `NOT_CONTROLLER` or `UNAVAILABLE` when none is found. */
  async ask<Call extends ControllerCall>(call: Call, request: RequestOf<Call>, options: AskOptions = {}): Promise<ResponseOf<Call>> {
    const { clock, timers } = this.#parts.runtime
    const untilMs = clock.monotonic() + (options.electionWaitMs ?? 0)
    for (;;) {
      try {
        return await this.#askOnce(call, request, options)
      } catch (error) {
        const { code, outcome } = TidemarkError.from(error)
        const isElecting = code === 'NOT_CONTROLLER' && outcome !== 'indeterminate' && options.signal?.aborted !== true
        if (!isElecting || clock.monotonic() + ELECTION_LOOK_MS > untilMs) throw error
        await new Promise<void>((resolve) => timers.after(ELECTION_LOOK_MS, resolve))
      }
    }
  }

  async #askOnce<Call extends ControllerCall>(call: Call, request: RequestOf<Call>, options: AskOptions): Promise<ResponseOf<Call>> {
    const local = this.#parts.local()
    if (local !== undefined && (local.leadership.isActive || options.isForwarded)) {
      const answer = local[call] as (request: RequestOf<Call>, signal?: AbortSignal) => Promise<ResponseOf<Call>>
      return answer.call(local, request, options.signal)
    }
    if (options.isForwarded) throw new TidemarkError('NOT_CONTROLLER', 'this node is no controller', { outcome: 'failed' })
    const { encodeRequest, decodeResponse } = CODECS[call]
    return decodeResponse(await this.#askAfar(call, encodeRequest(request), options.signal))
  }

  async #askAfar<Call extends ControllerCall>(
    call: Call,
    request: WireRequestOf<Call>,
    signal: AbortSignal | undefined,
  ): Promise<WireResponseOf<Call>> {
    const channels = await this.#parts.channels()
    const timeoutMs = NODE_CALLS.has(call) ? NODE_CALL_TIMEOUT_MS : CALL_TIMEOUT_MS
    let address = this.#parts.leader()
    let last = new TidemarkError('NOT_CONTROLLER', 'no active controller is known', { outcome: 'failed', retryAfterMs: 100 })
    let isElsewhere = true
    for (let attempt = 0; attempt < ATTEMPTS_MAX; attempt++) {
      address ??= this.#contact()
      if (address === undefined) break
      try {
        const { response, version } = await channels.call(address, methodOf(call), request, {
          timeoutMs,
          isForwarded: true,
          ...(signal && { signal }),
        })
        if (version > 0) await this.#parts.view.waitForVersion(version - 1, { timeoutMs: CATCH_UP_TIMEOUT_MS })
        return response
      } catch (error) {
        last = TidemarkError.from(error)
        // A node of another cluster may be at an address that this node knew. Only if every node says so is this one in the wrong cluster.
        isElsewhere &&= last.code === 'INCONSISTENT_CLUSTER_ID'
        // After any other error the request may have been carried out. Only the asker knows whether to send it again.
        if (last.code !== 'NOT_CONTROLLER' && last.code !== 'INCONSISTENT_CLUSTER_ID' && !isUnreached(last)) throw last
        address = last.code === 'NOT_CONTROLLER' ? last.leader : undefined
      }
    }
    if (last.code === 'INCONSISTENT_CLUSTER_ID' && isElsewhere) throw last
    throw last.code === 'NOT_CONTROLLER' ? last : nobodyReached(last)
  }

  #contact(): PeerAddress | undefined {
    const contacts = this.#parts.contacts()
    return contacts[this.#nextContact++ % Math.max(1, contacts.length)]
  }
}

/** Names this node, which the asker knows, and not the address that does not answer. */
function nobodyReached(cause: TidemarkError): TidemarkError {
  return new TidemarkError(
    'NOT_CONTROLLER',
    'this node reaches no active controller: others do not answer it, and too few may be left to have one',
    {
      cause,
      outcome: 'failed',
      retryAfterMs: 100,
    },
  )
}
