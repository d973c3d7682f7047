/**
 * The order in which queues are served under limits that they share (`sharedLimits`): strictly by rank, or by weight with stride
 * scheduling. It is in the coordinator's memory, and losing it affects only fairness. Pure.
 */
import type { RankedQueue } from '../../../protocol/gen/tidemark/v1/queue_records.ts'

/** Empty for a queue that uses its own shared state: one that shares no limits, or the first of those that do. */
export function sharingKey(queue: RankedQueue | undefined): string {
  return queue === undefined || queue.rank === 0 ? '' : `${queue.topicId} ${queue.group}`
}

export class QueueRanks {
  /** How far each queue is ahead of the one that has been served least, in starts per unit of weight. An idle queue saves up no turns. */
  readonly #leads = new Map<string, number>()

  /** Negative if `a` is served before `b`. With weights, `b` may be ahead by `slackCount` starts. */
  compare(a: RankedQueue | undefined, b: RankedQueue | undefined, slackCount = 0): number {
    const slack = b === undefined || b.weight === 0 ? 0 : slackCount / b.weight
    return this.#leadOf(a) + slack - this.#leadOf(b) || (a?.rank ?? 0) - (b?.rank ?? 0)
  }

  /** Records that `queue` has got `count` starts while the other queues were `waiting`. */
  charge(queue: RankedQueue | undefined, count: number, waiting: readonly (RankedQueue | undefined)[]): void {
    if (queue === undefined || queue.weight === 0 || count === 0) return
    const least = waiting.reduce((lead, other) => Math.min(lead, this.#leadOf(other)), this.#leadOf(queue))
    this.#leads.set(sharingKey(queue), this.#leadOf(queue) + count / queue.weight)
    for (const [key, lead] of this.#leads) {
      if (lead > least) this.#leads.set(key, lead - least)
      else this.#leads.delete(key)
    }
  }

  #leadOf(queue: RankedQueue | undefined): number {
    return queue?.weight === 0 ? 0 : (this.#leads.get(sharingKey(queue)) ?? 0)
  }
}
