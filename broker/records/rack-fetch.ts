/**
 * The rules for one fetch from a consumer that has a rack (KIP-392). The leader may redirect it, and a follower in that rack may serve it.
 *
 * A follower learns the high watermark later than the leader, so it could report an end of the partition that precedes an acknowledged
 * record. However, an in-sync follower's log has every committed record. Its log end offset at the start of the fetch is therefore a *read
 * barrier*: a response that reaches the end of the partition waits until the high watermark has passed the barrier.
 */
import type { TidemarkError } from '../../protocol/errors.ts'
import type { RequestContext } from '../access/request-context.ts'
import type { Partition } from '../partitions/partition.ts'
import { notLeader } from '../partitions/partition-errors.ts'
import type { PartitionServices } from '../partitions/services.ts'
import { isCompleteFrom, RedirectBackoff, replicaInRack } from './read-replicas.ts'

/** How long a fetch waits for its read barriers, even beyond `maxWaitMs`. The consumer is then sent to the leader. */
const BARRIER_WAIT_MS = 500

/** A parked fetch reads again at this interval, to notice that its follower is cut off, or that one has become available. */
export const RACK_REVIEW_MS = 1000

export type RackDeps = Pick<PartitionServices, 'config' | 'isStopping' | 'runtime' | 'servesAsFollower' | 'view'>

interface Position {
  readonly leaderEpoch: number | undefined
  readonly offset: number
  readonly isSuspect: boolean
}

interface Barrier {
  readonly partition: Partition
  readonly offset: number
  /** Whether the high watermark had reached `offset` when the partition was last read. */
  isPassed: boolean
}

const backoffsByConnection = new WeakMap<RequestContext, WeakMap<Partition, RedirectBackoff>>()

export class RackFetch {
  readonly #context: RequestContext
  readonly #broker: RackDeps
  readonly #rack: string
  /** Has an entry for each position that this node serves as a follower. */
  readonly #barriers = new Map<Position, Barrier>()
  readonly #redirects = new Map<Position, number>()
  #awaited: Barrier[] = []
  /** When the wait for the barriers ends. Undefined until the first read of all partitions has finished. */
  #deadlineMs: number | undefined

  constructor(context: RequestContext, broker: RackDeps, rack: string) {
    this.#context = context
    this.#broker = broker
    this.#rack = rack
  }

  /** On the leader, returns the follower from which the consumer should read instead. */
  redirect(partition: Partition, position: Position, endOffset: number): number | undefined {
    const { config, view, runtime } = this.#broker
    const { offset, isSuspect } = position
    if (config.rack === this.#rack || isSuspect || offset > endOffset || !isCompleteFrom(partition, offset)) return undefined
    if (this.#redirects.has(position)) return this.#redirects.get(position)
    const nodeId = replicaInRack(view.image, partition, this.#rack)
    if (nodeId === undefined) return undefined
    if (!this.#backoffOf(partition).tryRedirect(offset, offset < endOffset, runtime.clock.monotonic())) return undefined
    this.#redirects.set(position, nodeId)
    return nodeId
  }

  /** Called before each read. Returns true if this node serves it as a follower. */
  admit(partition: Partition, position: Position): boolean {
    if (this.#mayServe(partition, position)) {
      // A fetch session adds a partition to a later read only because its high watermark has just arrived, or in a periodic sweep.
      const offset = this.#barriers.get(position)?.offset ?? (this.#deadlineMs === undefined ? partition.log.logEndOffset : position.offset)
      const isPassed = partition.highWatermark >= offset
      this.#barriers.set(position, { partition, offset, isPassed })
      if (isPassed || !this.#isOverdue) return true
    }
    this.#barriers.delete(position)
    return false
  }

  isFollowerRead(position: Position): boolean {
    return this.#barriers.has(position)
  }

  /** Called after a disk read. Throws if the follower's log may have been truncated or compacted meanwhile. */
  confirm(partition: Partition, position: Position): void {
    if (this.isFollowerRead(position) && !this.#mayServe(partition, position))
      throw notLeader(partition.name, this.#broker.config.nodeId, partition.metadata, undefined)
  }

  /** Called after all partitions were read. Returns true if a result may have a stale end offset, so that the read must be repeated. */
  isStale(positions: readonly Position[], reachesEnd: (index: number) => boolean): boolean {
    this.#deadlineMs ??= this.#broker.runtime.clock.monotonic() + BARRIER_WAIT_MS
    this.#awaited = positions.flatMap((position, index) => {
      const barrier = this.#barriers.get(position)
      return barrier?.isPassed === false && reachesEnd(index) ? barrier : []
    })
    return this.#awaited.length > 0
  }

  /** The partition whose high watermark the next read has to wait for, if any. */
  get awaited(): { readonly partition: Partition; readonly untilMs: number } | undefined {
    const barrier = this.#awaited.find(({ partition, offset }) => partition.highWatermark < offset)
    if (barrier === undefined || this.#isOverdue || this.#broker.isStopping) return undefined
    return { partition: barrier.partition, untilMs: this.#deadlineMs as number }
  }

  /** Ends the wait for the barriers. */
  expire(): void {
    this.#deadlineMs = Number.NEGATIVE_INFINITY
  }

  /** Replaces a follower's error with `NOT_LEADER`, because only the leader may make a consumer fail or reset its offset. */
  errorFor(topic: string, partition: number, error: TidemarkError): TidemarkError {
    const { config, view } = this.#broker
    const metadata = view.image.topics.get(topic)?.partitions[partition]
    if (metadata === undefined || metadata.leader === config.nodeId || error.code === 'NOT_LEADER') return error
    return this.#context.access.allows('read', 'topic', topic)
      ? notLeader(`${topic}-${partition}`, config.nodeId, metadata, undefined)
      : error
  }

  get #isOverdue(): boolean {
    return this.#deadlineMs !== undefined && this.#broker.runtime.clock.monotonic() >= this.#deadlineMs
  }

  #mayServe(partition: Partition, { leaderEpoch = partition.leaderEpoch, offset }: Position): boolean {
    const { config, isStopping, servesAsFollower } = this.#broker
    if (config.rack !== this.#rack || isStopping || leaderEpoch !== partition.leaderEpoch) return false
    return servesAsFollower(partition) && isCompleteFrom(partition, offset)
  }

  #backoffOf(partition: Partition): RedirectBackoff {
    const backoffs = backoffsByConnection.get(this.#context) ?? new WeakMap<Partition, RedirectBackoff>()
    const backoff = backoffs.get(partition) ?? new RedirectBackoff()
    backoffsByConnection.set(this.#context, backoffs.set(partition, backoff))
    return backoff
  }
}
