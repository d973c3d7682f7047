/** A partition as a worker sees it: what is under way to its leader, and what is to go there next. */
import type { Settling } from './lease.ts'
import type { Ask } from './work-streams.ts'

export class QueuePartition {
  readonly partition: number
  /** What became of jobs, in order. It goes with the next request. */
  unsettled: Settling[] = []
  /** The request that is answered at once. There is one at a time, so that settlements keep their order. */
  asked: Ask | undefined
  /** The request that waits at the node for jobs. */
  parked: Ask | undefined
  /** The last answer had jobs: there may be more. */
  hasMore = false
  /** Its leader is looked for, or it is left alone for a moment. */
  isWaiting = false
  /** The worker is stopping, and has yet to end the request that waits. */
  mustLeave = false
  /** Since the last answer. */
  failureCount = 0

  constructor(partition: number) {
    this.partition = partition
  }

  get isSettled(): boolean {
    return this.unsettled.length === 0 && this.asked === undefined && !this.mustLeave
  }
}
