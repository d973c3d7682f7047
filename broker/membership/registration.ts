/**
 * Registers this node with the active controller, sends its heartbeats, and requests a controlled shutdown.
 *
 * ```
 * registered, fenced ──registration applied──> unfenced ──session timeout──> fenced ──> unfenced again
 *                                                  └── shutting down: leadership is transferred ──> may stop
 * ```
 */
import type { ActiveController } from '../../controller/requests/active-controller.ts'
import type { MetadataView } from '../../controller/feed/metadata-view.ts'
import { olderNodesError } from '../../controller/metadata/feature-levels.ts'
import { machineOf } from '../../controller/metadata/machines.ts'
import type { HeartbeatResponse, LogReport, RegisterNodeRequest, ReplicaState, SpaceReport } from '../../controller/requests/requests.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { FEATURE_LEVEL_MIN } from '../../protocol/version.ts'
import type { Runtime, Timer } from '../../runtime/runtime.ts'
import type { ClusterTime } from './cluster-time.ts'
import { MetadataLease } from './metadata-lease.ts'

/**
 * Heartbeat interval while the node waits to be unfenced or for permission to shut down. It grows to a fraction of the time that the node
 * has waited, so that a long wait adds no load to the controller.
 */
const FAST_HEARTBEAT_INTERVAL_MS = 20
const WAITED_FRACTION = 0.05

/** While no controller responds during a shutdown, the node checks at this interval whether a quorum can still exist. */
const QUORUM_CHECK_INTERVAL_MS = 1000

/** Backoff before retrying a registration after a transient error. */
const RETRY_MS = 100

/**
 * The node registers again if its registration is not in the metadata after this time, because the controller that confirmed it may have
 * lost leadership.
 */
const APPLY_TIMEOUT_MS = 30_000

/** The state of the node's storage, which each heartbeat reports. */
export interface NodeReports {
  /** True if the node's disk has failed, so it must not lead partitions. */
  readonly wantFence: () => boolean
  /** Bytes that must be freed before the node accepts records again. Undefined if there is enough space. */
  readonly diskMissingBytes: () => number | undefined
  /** See `HeartbeatRequest.syncMs`. */
  readonly takeSyncMs: () => number | undefined
  /** Describes the logs that the controller needs to compare. */
  readonly logReports: () => readonly LogReport[]
  /** See `HeartbeatRequest.space`. */
  readonly spaceReport: () => SpaceReport | undefined
}

export interface RegistrationParts extends NodeReports {
  readonly runtime: Pick<Runtime, 'clock' | 'timers' | 'random' | 'log'>
  readonly controller: ActiveController
  readonly view: MetadataView
  readonly heartbeatIntervalMs: number
  readonly sessionTimeoutMs: number
  readonly node: Omit<RegisterNodeRequest, 'clusterId'>
  readonly unreachable: () => readonly ReplicaState[]
  /** Called after each heartbeat with the controller's metadata version, or with undefined if the request timed out. */
  readonly onHeartbeat: (metadataVersion: number | undefined) => void
  /** Updated with the cluster time from each heartbeat response. */
  readonly time: Pick<ClusterTime, 'update'>
}

export class Registration {
  readonly #parts: RegistrationParts
  readonly #failed: PromiseWithResolvers<Error> = Promise.withResolvers<Error>()
  readonly #lease: MetadataLease
  #nodeEpoch = 0
  #isFenced = true
  /** Time of the last controller response (monotonic). */
  #lastResponseAtMs = 0
  #wantShutdown = false
  /** When the node began to wait for the controller, as `FAST_HEARTBEAT_INTERVAL_MS` describes (monotonic). */
  #urgentSinceMs: number | undefined
  #isDuplicateLogged = false
  #retryCause: TidemarkError | undefined
  #timer: Timer | undefined
  #heartbeatInFlight: Promise<void> | undefined
  #changed: PromiseWithResolvers<void> = Promise.withResolvers<void>()
  #mayShutDown = false
  /** Whether the last heartbeat failed with an error that a retry cannot fix. */
  #isRejected = false
  #isStarted = false
  /** Whether the next heartbeat must not wait for its interval. */
  #isHeartbeatDue = false
  #isClosed = false
  readonly #cancelHeartbeat = new AbortController()

  constructor(parts: RegistrationParts) {
    this.#parts = parts
    this.#lease = new MetadataLease(parts.runtime.clock, parts.view, parts.sessionTimeoutMs)
  }

  /** The epoch that the controller assigned to this node's registration. 0 until the node is registered. */
  get nodeEpoch(): number {
    return this.#nodeEpoch
  }

  /** Why the last attempt to register has failed. Undefined once an attempt succeeds. */
  get retryCause(): TidemarkError | undefined {
    return this.#retryCause
  }

  get isFenced(): boolean {
    return this.#isFenced
  }

  /** True once the node has begun to request a controlled shutdown. */
  get isLeaving(): boolean {
    return this.#wantShutdown
  }

  /** True if the node has applied every metadata change older than one session timeout. */
  get isUpToDate(): boolean {
    return this.#lease.isValid
  }

  /** See `MetadataLease.isOvertaken`. */
  get isOvertaken(): boolean {
    return this.#lease.isOvertaken
  }

  /** Milliseconds since the last controller response; 0 until the node is registered. */
  get silenceMs(): number {
    return this.#nodeEpoch === 0 ? 0 : this.#parts.runtime.clock.monotonic() - this.#lastResponseAtMs
  }

  /** Resolves with the error if the registration is lost because another process registered with this node id or the node was removed. */
  get failed(): Promise<Error> {
    return this.#failed.promise
  }

  /**
   * Registers the node with the controller, retrying after transient errors and rejecting on any other. If `isFollowing` is true, also
   * waits until the registration appears in this node's metadata.
   */
  async register({ isFollowing }: { readonly isFollowing: boolean }): Promise<void> {
    while (!this.#isClosed) {
      try {
        const { view, controller, node } = this.#parts
        if (view.image.featureLevel < FEATURE_LEVEL_MIN) await this.#raiseFeatureLevel()
        const { nodeEpoch } = await controller.send('registerNode', { ...node, clusterId: view.image.clusterId })
        if (nodeEpoch <= 0) throw new TidemarkError('UNAVAILABLE', 'the controller returned no node epoch')
        this.#nodeEpoch = nodeEpoch
        this.#retryCause = undefined
        this.#lastResponseAtMs = this.#parts.runtime.clock.monotonic()
        if (isFollowing) await this.#whenApplied(nodeEpoch)
        return
      } catch (error) {
        await this.#waitToRetry(TidemarkError.from(error))
      }
    }
  }

  /** Starts sending heartbeats. */
  start(): void {
    this.#isStarted = true
    this.#heartbeatNow()
  }

  /** Sends the next heartbeat without waiting for its interval. Calls in the same turn of the event loop share one heartbeat. */
  heartbeatSoon(): void {
    if (!this.#isStarted || this.#isClosed || this.#isHeartbeatDue) return
    this.#isHeartbeatDue = true
    if (this.#heartbeatInFlight === undefined) this.#scheduleHeartbeat()
  }

  /** Resolves once the node may lead partitions, or is closed. */
  async whenUnfenced(): Promise<void> {
    while (this.#isFenced && !this.#isClosed) await this.#changed.promise
  }

  /**
   * Requests a controlled shutdown, and resolves to true once the controller permits it. Resolves to false after `timeoutMs`, if the
   * registration is lost, or if no controller responds and `mayHaveQuorum` resolves to false.
   */
  async shutDown(timeoutMs: number, mayHaveQuorum: () => Promise<boolean>): Promise<boolean> {
    if (this.#nodeEpoch === 0 || this.#isClosed) return true
    this.#wantShutdown = true
    this.#urgentSinceMs = undefined
    this.#isRejected = false
    const { clock, timers } = this.#parts.runtime
    const abandoned = new AbortController()
    const giveUp = (): void => {
      abandoned.abort()
      this.#notify()
    }
    const deadline = timers.after(timeoutMs, giveUp)
    // Missing responses alone are no reason to give up, because an overloaded machine causes them too.
    const checkQuorum = async (): Promise<void> => {
      if (clock.monotonic() - this.#lastResponseAtMs >= QUORUM_CHECK_INTERVAL_MS && !(await mayHaveQuorum())) giveUp()
    }
    const check = timers.every(QUORUM_CHECK_INTERVAL_MS, () => void checkQuorum())
    this.#heartbeatNow()
    while (!abandoned.signal.aborted && !this.#mayShutDown && !this.#isClosed && !this.#isRejected) await this.#changed.promise
    deadline.cancel()
    check.cancel()
    return this.#mayShutDown
  }

  async close(): Promise<void> {
    this.#isClosed = true
    this.#cancelHeartbeat.abort()
    this.#timer?.cancel()
    this.#notify()
    await this.#heartbeatInFlight
  }

  /** Raises the cluster to the lowest level that this version serves. It precedes the registration, so that a refusal changes nothing. */
  async #raiseFeatureLevel(): Promise<void> {
    const { view, controller, node } = this.#parts
    try {
      await controller.send('raiseFeatureLevel', { level: FEATURE_LEVEL_MIN })
    } catch (error) {
      // An older controller would advise a rolling upgrade, or does not know the request.
      throw olderNodesError(view.image, machineOf(node)) ?? error
    }
  }

  /** Waits until this node's metadata reaches `version`. Rejects after `APPLY_TIMEOUT_MS`. */
  async #whenApplied(version: number): Promise<void> {
    const { runtime, view } = this.#parts
    const untilMs = runtime.clock.monotonic() + APPLY_TIMEOUT_MS
    while (!this.#isClosed && view.image.version < version) {
      if (runtime.clock.monotonic() >= untilMs)
        throw new TidemarkError('UNAVAILABLE', `timed out waiting for metadata version ${version}, which contains this node's registration`)
      await view.waitForVersion(view.image.version, { timeoutMs: 1000 })
    }
  }

  async #waitToRetry(error: TidemarkError): Promise<void> {
    // Retry after a transient error, and until older nodes have stopped. All other errors need a restart of this node.
    if (!isTransient(error) && error.code !== 'UPGRADE_REQUIRED') throw error
    this.#retryCause = error
    // `DUPLICATE_NODE` means that two processes use this node id, and the operator must stop one. Log a warning the first time.
    const isWarning = error.code === 'DUPLICATE_NODE' && !this.#isDuplicateLogged
    this.#isDuplicateLogged ||= isWarning
    this.#parts.runtime.log[isWarning ? 'warn' : 'debug']('registration.retried', { error })
    await new Promise<void>((resolve) => {
      this.#timer = this.#parts.runtime.timers.after(RETRY_MS * (0.5 + this.#parts.runtime.random.float()), resolve)
      void this.#changed.promise.then(resolve)
    })
  }

  #heartbeatNow(): void {
    this.#timer?.cancel()
    this.#heartbeatInFlight ??= this.#sendHeartbeat().finally(() => {
      this.#heartbeatInFlight = undefined
      if (!this.#isClosed) this.#scheduleHeartbeat()
    })
  }

  #scheduleHeartbeat(): void {
    const { heartbeatIntervalMs, runtime } = this.#parts
    const isUrgent = this.#isFenced || (this.#wantShutdown && !this.#mayShutDown)
    const nowMs = runtime.clock.monotonic()
    this.#urgentSinceMs = isUrgent ? (this.#urgentSinceMs ?? nowMs) : undefined
    const fastMs = Math.max(FAST_HEARTBEAT_INTERVAL_MS, (nowMs - (this.#urgentSinceMs ?? nowMs)) * WAITED_FRACTION)
    const intervalMs = isUrgent ? Math.min(fastMs, heartbeatIntervalMs) : heartbeatIntervalMs
    this.#timer?.cancel()
    this.#timer = runtime.timers.after(this.#isHeartbeatDue ? 0 : intervalMs, () => this.#heartbeatNow())
  }

  async #sendHeartbeat(): Promise<void> {
    const { controller, view, node, runtime, wantFence, diskMissingBytes, logReports, takeSyncMs, onHeartbeat } = this.#parts
    const { image } = view
    this.#isHeartbeatDue = false
    const sentAtMs = runtime.clock.monotonic()
    try {
      const request = {
        clusterId: image.clusterId,
        nodeId: node.nodeId,
        nodeEpoch: this.#nodeEpoch,
        metadataVersion: image.version,
        wantFence: wantFence(),
        wantShutdown: this.#wantShutdown,
        diskMissingBytes: diskMissingBytes(),
        syncMs: takeSyncMs(),
        unreachable: this.#parts.unreachable(),
        clockMs: Math.max(0, runtime.clock.now()),
        space: this.#parts.spaceReport(),
        logs: wantFence() ? [] : logReports(),
      }
      const response = await controller.send('heartbeat', request, { signal: this.#cancelHeartbeat.signal })
      this.#onHeartbeatResponse(response)
      this.#lease.onHeartbeat(sentAtMs, response)
      onHeartbeat(response.metadataVersion)
    } catch (error) {
      const failure = TidemarkError.from(error)
      if (failure.code === 'FENCED_NODE_EPOCH' && !this.#isClosed) this.#failed.resolve(failure)
      if (failure.code === 'REQUEST_TIMED_OUT') onHeartbeat(undefined)
      this.#isRejected = !isTransient(failure)
      runtime.log.debug('heartbeat.lost', { error: failure })
      this.#notify()
    }
  }

  #onHeartbeatResponse({ fenced, mayShutDown, time }: HeartbeatResponse): void {
    this.#parts.time.update(time)
    if (fenced !== this.#isFenced) this.#parts.runtime.log.info(fenced ? 'node.fenced' : 'node.unfenced', { nodeEpoch: this.#nodeEpoch })
    this.#lastResponseAtMs = this.#parts.runtime.clock.monotonic()
    this.#isRejected = false
    this.#isFenced = fenced
    this.#mayShutDown = mayShutDown
    this.#notify()
  }

  #notify(): void {
    const changed = this.#changed
    this.#changed = Promise.withResolvers<void>()
    changed.resolve()
  }
}

function isTransient({ retriable, code }: TidemarkError): boolean {
  return retriable || code === 'NOT_CONTROLLER' || code === 'UNAVAILABLE'
}
