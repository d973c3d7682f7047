/**
 * The registration of this node with the cluster: makes it, keeps it alive by heartbeats, and ends it in order.
 *
 * ```
 * registered, fenced ──has applied its registration──> unfenced ──silent for a session──> fenced ──> unfenced again
 *                                                          └── stopping: moves leaderships away ──> may stop
 * ```
 */
import type { ActiveController } from '../../controller/active-controller.ts'
import type { MetadataView } from '../../controller/metadata-view.ts'
import type { HeartbeatResponse, RegisterNodeRequest } from '../../controller/requests.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { createDeferred, type Deferred } from '../../runtime/deferred.ts'
import type { Runtime, Timer } from '../../runtime/runtime.ts'
import type { ClusterTime } from './cluster-time.ts'
import { MetadataLease } from './metadata-lease.ts'

/** How often the node sends heartbeats while it waits to be unfenced, or to be let go. */
const EAGER_INTERVAL_MS = 20

/** For how long a node that wants to leave waits for a controller that does not answer. */
const SILENCE_MAX_MS = 2000

/** After how long a registration is tried again that was refused for the moment. */
const RETRY_MS = 100

/** A registration that is not in the metadata after this time is made again: the controller that confirmed it may have been deposed. */
const APPLIED_MAX_MS = 30_000

export interface RegistrationParts {
  readonly runtime: Pick<Runtime, 'clock' | 'timers' | 'random' | 'log'>
  readonly controller: ActiveController
  readonly view: MetadataView
  readonly heartbeatIntervalMs: number
  readonly sessionTimeoutMs: number
  /** What the node says of itself. */
  readonly node: Omit<RegisterNodeRequest, 'clusterId'>
  /** The node's disk failed: it must not lead. */
  readonly wantFence: () => boolean
  /** How much room the disk lacks to take records again; undefined while there is enough. */
  readonly diskMissingBytes: () => number | undefined
  /** Learns the time of the cluster from every answer. */
  readonly time: Pick<ClusterTime, 'told'>
}

export class Registration {
  readonly #parts: RegistrationParts
  readonly #failed: Deferred<Error> = createDeferred<Error>()
  readonly #lease: MetadataLease
  #nodeEpoch = 0
  #isFenced = true
  /** When a controller answered last (monotonic). */
  #heardAtMs = 0
  #wantShutdown = false
  #isDuplicateSaid = false
  #timer: Timer | undefined
  #beat: Promise<void> | undefined
  #changed: Deferred<void> = createDeferred<void>()
  #mayShutDown = false
  #isClosed = false

  constructor(parts: RegistrationParts) {
    this.#parts = parts
    this.#lease = new MetadataLease(parts.runtime.clock, parts.view, parts.sessionTimeoutMs)
  }

  /** 0 before the registration. */
  get nodeEpoch(): number {
    return this.#nodeEpoch
  }

  get isFenced(): boolean {
    return this.#isFenced
  }

  /** The node knows every decision about it that is older than a session. */
  get isUpToDate(): boolean {
    return this.#lease.isValid
  }

  /** How long no controller has answered, in milliseconds; 0 before the node is registered. */
  get silenceMs(): number {
    return this.#nodeEpoch === 0 ? 0 : this.#parts.runtime.clock.monotonic() - this.#heardAtMs
  }

  /** Resolves, with the reason, when the registration is lost: another process has made it anew, or the node was removed. */
  get failed(): Promise<Error> {
    return this.#failed.promise
  }

  /**
   * Resolves once the node is registered and, if `isFollowing` the metadata, has applied its registration. Rejects when it is refused for
   * good.
   */
  async register({ isFollowing }: { readonly isFollowing: boolean }): Promise<void> {
    while (!this.#isClosed) {
      try {
        const { view, controller, node } = this.#parts
        const { nodeEpoch } = await controller.ask('registerNode', { ...node, clusterId: view.image.clusterId })
        if (nodeEpoch <= 0) throw new TidemarkError('UNAVAILABLE', 'the controller gives out no node epoch')
        this.#nodeEpoch = nodeEpoch
        this.#heardAtMs = this.#parts.runtime.clock.monotonic()
        if (isFollowing) await this.#whenApplied(nodeEpoch)
        return
      } catch (error) {
        await this.#waitToRetry(TidemarkError.from(error))
      }
    }
  }

  /** Begins to send heartbeats. */
  start(): void {
    this.#beatNow()
  }

  /** Resolves once the node may lead partitions, or is closed. */
  async whenUnfenced(): Promise<void> {
    while (this.#isFenced && !this.#isClosed) await this.#changed.promise
  }

  /** Asks the controller to let the node go. Resolves once the node leads nothing any more, after `timeoutMs`, or when nobody answers. */
  async shutDown(timeoutMs: number): Promise<void> {
    if (this.#nodeEpoch === 0 || this.#isClosed) return
    this.#wantShutdown = true
    const { clock } = this.#parts.runtime
    this.#heardAtMs = clock.monotonic()
    const late = createDeferred<'late'>()
    const deadline = this.#parts.runtime.timers.after(timeoutMs, () => late.resolve('late'))
    this.#beatNow()
    while (!this.#mayShutDown && !this.#isClosed && clock.monotonic() - this.#heardAtMs < SILENCE_MAX_MS) {
      if ((await Promise.race([this.#changed.promise, late.promise])) === 'late') break
    }
    deadline.cancel()
  }

  async close(): Promise<void> {
    this.#isClosed = true
    this.#timer?.cancel()
    this.#notify()
    await this.#beat
  }

  /** Rejects when the metadata does not reach `version`. */
  async #whenApplied(version: number): Promise<void> {
    const { runtime, view } = this.#parts
    const untilMs = runtime.clock.monotonic() + APPLIED_MAX_MS
    while (!this.#isClosed && view.image.version < version) {
      if (runtime.clock.monotonic() >= untilMs)
        throw new TidemarkError('UNAVAILABLE', `the node is registered in version ${version} of the metadata, which does not come`)
      await view.waitForVersion(view.image.version, { timeoutMs: 1000 })
    }
  }

  async #waitToRetry(error: TidemarkError): Promise<void> {
    // These errors pass with time. All others are for a person to mend.
    const isPassing = error.retriable || error.code === 'NOT_CONTROLLER' || error.code === 'UNAVAILABLE'
    if (!isPassing) throw error
    // Somebody has to end one of the two processes, and has to hear of it once.
    const isWarning = error.code === 'DUPLICATE_NODE' && !this.#isDuplicateSaid
    this.#isDuplicateSaid ||= isWarning
    this.#parts.runtime.log[isWarning ? 'warn' : 'debug']('registration.retried', { error })
    await new Promise<void>((resolve) => {
      this.#timer = this.#parts.runtime.timers.after(RETRY_MS * (0.5 + this.#parts.runtime.random.float()), resolve)
      void this.#changed.promise.then(resolve)
    })
  }

  #beatNow(): void {
    this.#timer?.cancel()
    this.#beat ??= this.#sendBeat().finally(() => {
      this.#beat = undefined
      if (this.#isClosed) return
      const isEager = this.#isFenced || (this.#wantShutdown && !this.#mayShutDown)
      const { heartbeatIntervalMs, runtime } = this.#parts
      this.#timer = runtime.timers.after(isEager ? Math.min(EAGER_INTERVAL_MS, heartbeatIntervalMs) : heartbeatIntervalMs, () =>
        this.#beatNow(),
      )
    })
  }

  async #sendBeat(): Promise<void> {
    const { controller, view, node, runtime, wantFence, diskMissingBytes } = this.#parts
    const { image } = view
    const sentAtMs = runtime.clock.monotonic()
    try {
      const response = await controller.ask('heartbeat', {
        clusterId: image.clusterId,
        nodeId: node.nodeId,
        nodeEpoch: this.#nodeEpoch,
        metadataVersion: image.version,
        wantFence: wantFence(),
        wantShutdown: this.#wantShutdown,
        diskMissingBytes: diskMissingBytes(),
        clockMs: Math.max(0, runtime.clock.now()),
      })
      this.#heard(response)
      this.#lease.onHeartbeat(sentAtMs, response)
    } catch (error) {
      const known = TidemarkError.from(error)
      if (known.code === 'FENCED_NODE_EPOCH' && !this.#isClosed) this.#failed.resolve(known)
      runtime.log.debug('heartbeat.lost', { error: known })
      this.#notify()
    }
  }

  #heard({ fenced, mayShutDown, time }: HeartbeatResponse): void {
    this.#parts.time.told(time)
    if (fenced !== this.#isFenced) this.#parts.runtime.log.info(fenced ? 'node.fenced' : 'node.unfenced', { nodeEpoch: this.#nodeEpoch })
    this.#heardAtMs = this.#parts.runtime.clock.monotonic()
    this.#isFenced = fenced
    this.#mayShutDown = mayShutDown
    this.#notify()
  }

  #notify(): void {
    const changed = this.#changed
    this.#changed = createDeferred<void>()
    changed.resolve()
  }
}
