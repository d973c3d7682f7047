/**
 * A lease that shows that this node's metadata is recent. A node may act as a coordinator only while the lease is valid.
 *
 * A heartbeat response carries the controller's metadata version. Once the node has applied that version, it has every change that was
 * committed before it sent the heartbeat. The lease is then valid for one session timeout from the time of sending.
 *
 * A later response with a version that the node has not applied yet does not end the lease. Every metadata change causes that situation
 * briefly, and a new coordinator waits for the full lease duration anyway (`staleLeaderMaxMs` in `node-lifecycle.ts`).
 */
import type { MetadataView } from '../../controller/feed/metadata-view.ts'
import type { HeartbeatResponse } from '../../controller/requests/requests.ts'
import type { Clock } from '../../runtime/runtime.ts'

/** A controller detects the loss of its quorum within this many election timeouts. */
export const DEPOSED_ELECTIONS = 2

interface Renewal {
  /** The time at which this renewal of the lease expires, on the monotonic clock. */
  readonly expiresAtMs: number
  /** The renewal takes effect when the node has applied this version. */
  readonly metadataVersion: number
}

export class MetadataLease {
  readonly #clock: Pick<Clock, 'monotonic'>
  readonly #view: Pick<MetadataView, 'image'>
  readonly #durationMs: number
  /**
   * The lease renewals from recent heartbeats. Expired ones are removed at each heartbeat, so the list covers at most one session timeout.
   */
  #renewals: readonly Renewal[] = []
  /** The last heartbeat response, even if it has fenced the node. */
  #latest: Renewal | undefined

  constructor(clock: Pick<Clock, 'monotonic'>, view: Pick<MetadataView, 'image'>, durationMs: number) {
    this.#clock = clock
    this.#view = view
    this.#durationMs = durationMs
  }

  get isValid(): boolean {
    const nowMs = this.#clock.monotonic()
    const { version } = this.#view.image
    return this.#renewals.some(({ expiresAtMs, metadataVersion }) => nowMs < expiresAtMs && version >= metadataVersion)
  }

  /**
   * True if the lease has ended although a controller responds, because the node has not applied its changes. Without a controller, the
   * node cannot tell whether it has missed any.
   */
  get isOvertaken(): boolean {
    const latest = this.#latest
    if (latest === undefined || this.#view.image.version >= latest.metadataVersion) return false
    return this.#clock.monotonic() < latest.expiresAtMs && !this.isValid
  }

  /** Records the response to a heartbeat that was sent at `sentAtMs` (monotonic). Fencing revokes the lease at once. */
  onHeartbeat(sentAtMs: number, { fenced, metadataVersion }: Pick<HeartbeatResponse, 'fenced' | 'metadataVersion'>): void {
    const nowMs = this.#clock.monotonic()
    const unexpired = this.#renewals.filter(({ expiresAtMs }) => nowMs < expiresAtMs)
    this.#latest = { expiresAtMs: sentAtMs + this.#durationMs, metadataVersion }
    this.#renewals = fenced ? [] : [...unexpired, this.#latest]
  }
}
