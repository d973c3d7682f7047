/**
 * Takes the cluster's restore points, on the node that also archives the metadata. An attempt has these steps on all brokers:
 *
 * ```
 * prepare   checks that every broker responds and is ready, so that a frozen node does not make the others hold in vain
 * hold      stops the high watermarks and notes them
 * release   lets them continue, and confirms that the hold has lasted. All holds then include the instant at which the last one began
 * write     uploads up to the noted offsets
 * resume    does that on the new leaders of the partitions that have moved meanwhile
 * ```
 * One object with the offsets, the manifests' names and the metadata then completes the point.
 */
import { TidemarkError } from '../../../protocol/errors.ts'
import { toErrorDetail } from '../../../protocol/grpc/error-wire.ts'
import { doubledMs } from '../../../protocol/retry.ts'
import type { ClusterBackup } from '../cluster-backup.ts'
import { type PointName, pointKey } from '../layout.ts'
import { pointDocument } from '../metadata-documents.ts'
import { isPointBehind, type PointProgress } from '../progress.ts'
import { type ArchiveServices, sweepPeriodMs } from '../services.ts'
import { participantsOf, resolveCuts } from './point-cuts.ts'
import { writeManifests } from './point-writes.ts'
import { expiredPoints, listPoints } from './series.ts'
import { EMPTY_REQUEST, HOLD_MAX_MS, isCovered, type PointRequest, type PointResponse, type PointStep, type SendStep } from './steps.ts'

/** The longest delay that a point adds to a write. It doubles after every few expired holds, so that a slow network still gets points. */
const HOLD_MS = 60
const EXPIRIES_PER_DOUBLING = 4
/** A large cluster needs longer, because this node sends the requests one after another. */
const HOLD_MS_PER_BROKER = 2

const STEP_TIMEOUT_MS = 2000

const BACKOFF_MIN_MS = 100
/** After a failure before the uploads, which costs little to repeat. */
const BACKOFF_MAX_MS = 5000

/** This many consecutive failures are not reported, because every failover can cause some. */
const QUIET_FAILURES = 4

export class PointTaker {
  readonly #services: ArchiveServices
  readonly #backup: Pick<ClusterBackup, 'isResponsible' | 'contentVersion'>
  readonly #send: SendStep
  /** The points in the store, oldest first. */
  #points: readonly PointName[] = []
  /** The last point that this node has taken, and the `contentVersion` of its metadata. */
  #taken: { readonly point: PointName; readonly contentVersion: number } | undefined
  /** When this node became responsible, and the last time at which the newest point was found to be up to date. In cluster time. */
  #since: { readonly responsibleMs: number; confirmedMs: number } | undefined
  #error: TidemarkError | undefined
  #dueAtMs = 0
  #listedAtMs = 0
  #failureCount = 0
  #expiryCount = 0
  #hasUploaded = false
  #running: Promise<unknown> | undefined
  /** The attempt that follows the running one. Callers share it, because the running one may have missed their writes. */
  #next: { readonly result: Promise<PointName>; isRequested: boolean } | undefined

  constructor(services: ArchiveServices, backup: ClusterBackup, send: SendStep) {
    this.#services = services
    this.#backup = backup
    this.#send = send
  }

  /** Undefined unless this node takes the points. */
  get progress(): PointProgress | undefined {
    const since = this.#reviewResponsibility()
    if (since === undefined) return undefined
    const { time, config } = this.#services.node
    const nowMs = Math.ceil(time.atMost())
    const newest = this.#points.at(-1)
    const currentMs = newest === undefined ? since.responsibleMs : Math.max(newest.timeMs - HOLD_MAX_MS, since.confirmedMs)
    const ageMs = Math.max(0, nowMs - currentMs)
    // The point of an idle cluster is old but up to date, which a node that has just taken over does not know yet.
    const behind = isPointBehind(ageMs, config.archive.everyMs) && isPointBehind(nowMs - since.responsibleMs, 0)
    return { number: newest?.number ?? 0, timeMs: newest?.timeMs ?? 0, currentMs, ageMs, behind, error: toErrorDetail(this.#error) }
  }

  /** Whether the newest point has the current metadata. */
  get hasMetadata(): boolean {
    return this.#taken?.point.number === this.#points.at(-1)?.number && this.#taken?.contentVersion === this.#backup.contentVersion
  }

  /** Resolves when no attempt is running or waiting. */
  async idle(): Promise<void> {
    while (this.#running !== undefined || this.#next !== undefined) await (this.#running ?? this.#next?.result.catch(() => {}))
  }

  takeIfDue(): void {
    const isDue = this.#reviewResponsibility() !== undefined && this.#services.node.runtime.clock.monotonic() >= this.#dueAtMs
    if (isDue && this.#running === undefined) this.take(false).catch(() => {})
  }

  /** Resolves with a point that has all writes before the call. Unless `isRequested`, that is the newest point if nothing has changed. */
  take(isRequested: boolean): Promise<PointName> {
    if (this.#next === undefined && this.#running === undefined) return this.#start(isRequested)
    const next = (this.#next ??= {
      isRequested,
      result: Promise.resolve(this.#running).then((): Promise<PointName> => {
        this.#next = undefined
        return this.#start(next.isRequested)
      }),
    })
    next.isRequested ||= isRequested
    return next.result
  }

  #reviewResponsibility(): { readonly responsibleMs: number; confirmedMs: number } | undefined {
    const { time } = this.#services.node
    if (this.#backup.isResponsible) {
      this.#since ??= { responsibleMs: Math.floor(time.atMost()), confirmedMs: 0 }
      return this.#since
    }
    this.#since = undefined
    this.#taken = undefined
    this.#dueAtMs = 0
    return undefined
  }

  #start(isRequested: boolean): Promise<PointName> {
    const { node, stores } = this.#services
    const { runtime, config } = node
    const startedMs = runtime.clock.monotonic()
    const result = this.#attempt(isRequested).then(
      (point) => {
        this.#error = undefined
        this.#failureCount = 0
        this.#dueAtMs = startedMs + config.archive.everyMs
        return point
      },
      (caught: unknown) => {
        // The caller can then try again on another node.
        stores.signal.throwIfAborted()
        const error = TidemarkError.from(caught)
        const maxMs = Math.min(config.archive.everyMs, this.#hasUploaded ? Number.POSITIVE_INFINITY : BACKOFF_MAX_MS)
        this.#dueAtMs = runtime.clock.monotonic() + doubledMs(BACKOFF_MIN_MS, this.#failureCount++, maxMs)
        if (this.#failureCount > QUIET_FAILURES) {
          this.#error = error
          this.#services.failed(error, { step: 'point' })
        }
        throw error
      },
    )
    const finish = (): void => {
      this.#running = undefined
    }
    this.#running = result.then(finish, finish)
    return result
  }

  async #attempt(isRequested: boolean): Promise<PointName> {
    const { view, time, catchUp, runtime, config } = this.#services.node
    this.#hasUploaded = false
    const since = this.#reviewResponsibility()
    const startedMs = Math.floor(time.atMost())
    // The status needs the newest point even if no new one can be taken. An idle cluster must notice if the store has lost it.
    const isListed = this.#taken === undefined || runtime.clock.monotonic() - this.#listedAtMs >= sweepPeriodMs(config)
    if (isListed) await this.#list()
    await catchUp.requireSync()
    const nodeIds = participantsOf(view.image)
    const prepared = await this.#onAll(nodeIds, 'prepare', {})
    const taken = isRequested || !this.hasMetadata ? undefined : this.#taken?.point
    const isCurrent = taken !== undefined && prepared.every(({ coverage }) => isCovered(coverage, taken.number))
    const lastNumber = Math.max(...prepared.map((response) => response.lastNumber))
    if (!isCurrent && !isListed) await this.#list()
    const point = isCurrent ? taken : await this.#takeNew(nodeIds, lastNumber, isRequested)
    if (since !== undefined) since.confirmedMs = startedMs
    await this.#deleteExpired()
    return point
  }

  async #takeNew(nodeIds: readonly number[], lastNumber: number, isRequested: boolean): Promise<PointName> {
    const { node, stores } = this.#services
    // The time keeps the numbers above those of attempts that had not finished when the cluster stopped.
    const number = Math.max(Math.floor(node.time.atMost()), lastNumber + 1, (this.#points.at(-1)?.number ?? 0) + 1)
    const { timeMs, released } = await this.#cut(nodeIds, number)
    await node.catchUp.requireSync()
    const { image } = node.view
    const { contentVersion } = this.#backup
    const pending = await resolveCuts(node.runtime.timers, image, released)
    this.#hasUploaded = true
    const partitions = await writeManifests(this.#services, this.#send, { number, nodeIds, pending })
    const point = { number, timeMs, isRequested }
    const content = await pointDocument(node.runtime.timers, image, partitions)
    await (await stores.at()).put(pointKey(image.clusterId, point), content, stores.signal)
    this.#points = [...this.#points, point]
    this.#taken = { point, contentVersion }
    node.runtime.log[isRequested ? 'info' : 'debug']('archive.point', { time: new Date(timeMs).toISOString(), number })
    return point
  }

  async #cut(
    nodeIds: readonly number[],
    number: number,
  ): Promise<{ readonly timeMs: number; readonly released: Map<number, PointResponse> }> {
    const firstMs = Math.max(HOLD_MS, HOLD_MS_PER_BROKER * nodeIds.length)
    const holdMs = doubledMs(firstMs, Math.floor(this.#expiryCount / EXPIRIES_PER_DOUBLING), HOLD_MAX_MS)
    await this.#onAll(nodeIds, 'hold', { number, holdMs })
    const timeMs = Math.ceil(this.#services.node.time.atMost())
    const released = await this.#onAll(nodeIds, 'release', { number })
    this.#expiryCount = released.some(({ expired }) => expired) ? this.#expiryCount + 1 : 0
    if (this.#expiryCount > 0) throw new TidemarkError('UNAVAILABLE', `the brokers have not all responded within ${holdMs} ms`)
    return { timeMs, released: new Map(released.map((response, at) => [nodeIds[at] as number, response])) }
  }

  #onAll(ids: readonly number[], step: PointStep, fields: Partial<PointRequest>): Promise<PointResponse[]> {
    return Promise.all(ids.map((nodeId) => this.#send(nodeId, { ...EMPTY_REQUEST, ...fields, step }, STEP_TIMEOUT_MS)))
  }

  async #list(): Promise<void> {
    const { node, stores } = this.#services
    this.#points = await listPoints(await stores.at(), node.view.image.clusterId, stores.signal)
    this.#listedAtMs = node.runtime.clock.monotonic()
  }

  /** A failure does not concern the new point. The next attempt deletes what is left. */
  async #deleteExpired(): Promise<void> {
    const { node, stores } = this.#services
    try {
      for (const point of expiredPoints(this.#points, node.time.atLeast() ?? 0, node.config.archive.keptMs)) {
        await (await stores.at()).delete(pointKey(node.view.image.clusterId, point), stores.signal)
        this.#points = this.#points.filter((other) => other !== point)
      }
    } catch (error) {
      this.#services.failed(TidemarkError.from(error), { step: 'point' })
    }
  }
}
