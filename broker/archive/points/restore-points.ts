/** The restore points on one node: connects its part as a broker, its part as the responsible node, and the requests for a point. */
import { TidemarkError } from '../../../protocol/errors.ts'
import { untilAborted, withRetries } from '../../../protocol/retry.ts'
import { linkAbort } from '../../../runtime/abort.ts'
import { THIS_NODE } from '../../records/router.ts'
import type { ClusterBackup } from '../cluster-backup.ts'
import type { PartitionArchive } from '../partition-archive.ts'
import type { ArchiveServices } from '../services.ts'
import { PointParticipant } from './point-participant.ts'
import { PointTaker } from './point-taker.ts'
import { EMPTY_REQUEST, EMPTY_RESPONSE, type PointRequest, type PointResponse, WRITE_TIMEOUT_MS } from './steps.ts'
import { responsibleNode } from '../../../controller/metadata/lookup.ts'

/** A node that is stopping repeats failed attempts for this fraction of its grace period. The rest is left for uploading its records. */
const SHUTDOWN_RETRY_FRACTION = 1 / 3
const SHUTDOWN_RETRY_MIN_MS = 1000

export class RestorePoints {
  readonly participant: PointParticipant
  readonly taker: PointTaker
  readonly #services: ArchiveServices
  readonly #led: () => readonly PartitionArchive[]

  constructor(services: ArchiveServices, backup: ClusterBackup, led: () => readonly PartitionArchive[]) {
    const { config, runtime } = services.node
    this.#services = services
    this.#led = led
    this.participant = new PointParticipant({ nodeId: config.nodeId, runtime, led, omittedTopicIds: () => this.#omittedTopicIds() })
    this.taker = new PointTaker(services, backup, (nodeId, request, timeoutMs) => this.#send(nodeId, request, timeoutMs))
  }

  /** Runs a step for this node or another. */
  async advance(request: PointRequest): Promise<PointResponse> {
    const { stores } = this.#services
    stores.signal.throwIfAborted()
    // Fails if the node has no `archive.url`.
    await stores.at()
    if (request.step !== 'take') return this.participant.run(request)
    return { ...EMPTY_RESPONSE, timeMs: (await this.taker.take(request.requested)).timeMs }
  }

  /** Has the responsible node take a point with all earlier writes, and returns its time. */
  async request(requested: boolean, retryMs: number, signal: AbortSignal): Promise<number> {
    const { runtime, view, config } = this.#services.node
    const attempt = (): Promise<PointResponse> => {
      const request = { ...EMPTY_REQUEST, step: 'take', requested }
      return untilAborted(this.#send(responsibleNode(view.image) ?? config.nodeId, request, 2 * WRITE_TIMEOUT_MS), signal)
    }
    return (await withRetries(runtime, runtime.clock.monotonic() + retryMs, signal, attempt)).timeMs
  }

  /**
   * Takes a last point before the node stops. If that fails, uploads at least this node's records. Returns within `graceMs`. `isLast` is true
   * if no other broker is available.
   */
  async finish(graceMs: number, isLast: boolean): Promise<void> {
    const { runtime } = this.#services.node
    if (!this.#services.isActive()) return
    const { signal, abort } = linkAbort()
    const timer = runtime.timers.after(graceMs, abort)
    const describe = (error: unknown): string => (signal.aborted ? `not finished after ${graceMs} ms` : TidemarkError.from(error).message)
    const pendingBytes = (): number => this.#led().reduce((sum, { progress }) => sum + (progress?.pendingBytes ?? 0), 0)
    const hasRecords = pendingBytes() > 0
    // The last node of a cluster has no quorum, and usually nothing to upload. The others retry even without records: if all are stopping,
    // those that left early would take the quorum with them.
    const retryMs = hasRecords || !isLast ? Math.max(SHUTDOWN_RETRY_MIN_MS, graceMs * SHUTDOWN_RETRY_FRACTION) : 0
    try {
      await this.request(false, retryMs, signal).catch((error: unknown) => {
        runtime.log[hasRecords ? 'warn' : 'info']('archive.no-final-point', { error: describe(error) })
      })
      await Promise.all(this.#led().map((archive) => archive.uploadUpTo(archive.partition.stableOffset, signal)))
      // Other nodes that are stopping may be waiting for their point.
      await untilAborted(this.taker.idle(), signal).catch(() => {})
    } catch (error) {
      if (pendingBytes() > 0) runtime.log.warn('archive.not-uploaded', { pendingBytes: pendingBytes(), error: describe(error) })
    } finally {
      timer.cancel()
      abort()
    }
  }

  #omittedTopicIds(): string[] {
    const { partitions, view } = this.#services.node
    const unarchived = partitions.open().filter(({ config, isRetired }) => isRetired || !config.isArchived)
    return [...new Set([...unarchived, ...partitions.failures()].flatMap(({ topic }) => view.image.topics.get(topic)?.topicId ?? []))]
  }

  #send(nodeId: number, request: PointRequest, timeoutMs: number): Promise<PointResponse> {
    const local = (): Promise<PointResponse> => this.advance(request)
    return this.#services.node.router.callNode(THIS_NODE, nodeId, 'ArchiveReports/AdvancePoint', request, { timeoutMs, local })
  }
}
