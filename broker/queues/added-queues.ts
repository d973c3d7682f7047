/**
 * Creates the queue to which jobs are about to be added, so that retention keeps them until its first worker starts. The queue is
 * provisional and has state in one partition, which makes the others count as unstarted (`unstarted.ts`).
 */
import { TidemarkError } from '../../protocol/errors.ts'
import { HOLD_CACHE_MS } from '../../protocol/jobs/job-options.ts'
import { waitAtMost } from '../../protocol/retry.ts'
import type { RequestContext } from '../access/request-context.ts'
import type { LogPositionsDeps } from '../records/log-positions.ts'
import { logRangeOf } from '../records/read-batches.ts'
import { callCoordinator } from './coordinator/coordinator-client.ts'
import type { SharedCallDeps } from './coordinator/shared-calls.ts'
import type { QueuePlace } from './status/job-queries.ts'

const REMEMBERED_MAX = 10_000

/** How long jobs wait for the confirmation that a queue still exists. */
const RECHECK_WAIT_MS = 1000

export class AddedQueues {
  readonly #broker: SharedCallDeps & LogPositionsDeps
  /** When (monotonic) the last check of each created queue began. */
  readonly #checkedMs = new Map<string, number>()

  constructor(broker: SharedCallDeps & LogPositionsDeps) {
    this.#broker = broker
  }

  /** A queue that existed before is created again if it was deleted, but an outage of its coordinator does not block its jobs. */
  async ensure(context: RequestContext, place: QueuePlace): Promise<void> {
    const { runtime, router, view } = this.#broker
    const { group, topicId } = place.queueId
    const [key, nowMs] = [`${topicId} ${group}`, runtime.clock.monotonic()]
    const checkedMs = this.#checkedMs.get(key)
    if (view.image.routes.has(group) || (checkedMs !== undefined && nowMs - checkedMs < HOLD_CACHE_MS)) return
    if (checkedMs === undefined) await router.retry(context, router.failoverMs, () => this.#create(place))
    if (this.#checkedMs.size >= REMEMBERED_MAX) this.#checkedMs.clear()
    this.#checkedMs.set(key, nowMs)
    if (checkedMs === undefined) return
    const recheck = this.#create(place).catch((error: unknown) => {
      if (TidemarkError.from(error).code === 'LIMIT_EXCEEDED') this.#checkedMs.delete(key)
    })
    await waitAtMost(runtime.timers, RECHECK_WAIT_MS, recheck)
  }

  async #create({ source: { name: topic }, queueId: { group, topicId } }: QueuePlace): Promise<void> {
    const { view } = this.#broker
    const partition = Math.max(0, view.image.topics.get(topic)?.partitions.findIndex(({ leader }) => leader >= 0) ?? 0)
    const queueId = { group, topicId, partition }
    const { logStartOffset } = await logRangeOf(this.#broker, { topic, topicId, partition })
    const report = { ...queueId, logStartOffset, atRiskOffset: 0, validMs: 0, provisionalTopic: topic }
    await callCoordinator(this.#broker, queueId, 'QueueCoordinator/ReportRetention', report)
  }
}
