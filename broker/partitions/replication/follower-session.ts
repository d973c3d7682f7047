/**
 * The follower's side of a fetch session: tracks which partitions have changed since the leader last received their positions, and builds
 * the partition lists of requests. Performs no I/O.
 *
 * After each fetch, the leader's session must hold exactly the positions that a full fetch would have listed. Until the leader confirms the
 * session, every fetch is a full one.
 */
import type { ForgottenPartition, ReplicaFetchPartition, ReplicaFetchRequest } from '../../../protocol/gen/tidemark/v1/replica.ts'
import type { Partition } from '../partition.ts'
import { nextFetch } from './follower-rules.ts'
import { PartitionMap } from './partition-map.ts'
import type { Grant } from './throttle.ts'

const PARTITION_BYTES = 2 * 1024 * 1024
const THROTTLED_BYTES_MAX = 8 * 1024 * 1024

/** The fetch state of one partition. */
export interface FetchState {
  readonly partition: Partition
  leaderEpoch: number
  /** The partition is left out of fetches until this time (monotonic). */
  retryAtMs: number
  /** True if the last batches could not be appended. The next fetch makes the leader verify its copy on disk. */
  isSuspect: boolean
  /** True once corruption has been logged at level error in this leader epoch. */
  hasLoggedCorruption: boolean
  /** The position that the leader has for the partition. Undefined if the last fetch left the partition out. */
  sent: ReplicaFetchPartition | undefined
  /** The number of the fetch whose response shows that the log is a prefix of the leader's. Infinity until that fetch is sent. */
  verifiedBy: number
  /** The last high watermark from the leader. It exceeds the log end offset if this replica has fallen behind. */
  leaderHighWatermark: number
  /** The partition counts as having consumers until this time (monotonic). */
  consumedUntilMs: number
}

export type SessionRequest = Pick<ReplicaFetchRequest, 'sessionEpoch' | 'partitions' | 'forgotten'>

export interface FetchPlan {
  readonly request: SessionRequest
  /** The byte allowance of each throttled replica. */
  readonly grants: ReadonlyMap<FetchState, Grant>
  /** True if a partition was left out because it is being truncated or is backing off. */
  readonly isPartial: boolean
}

export class FollowerSession {
  readonly #nodeId: number
  /** The followed partitions, in the order of a full fetch. */
  readonly #followed = new Map<Partition, FetchState>()
  readonly #byId = new PartitionMap<FetchState>()
  /** The partitions that the next fetch must examine: those that changed, were left out, or are throttled. */
  readonly #changed = new Set<FetchState>()
  /** The partitions outside the ISR that were not throttled as of `#throttleRevision`. */
  readonly #unthrottled = new Set<FetchState>()
  #throttleRevision: unknown
  /** The partitions with appended records that are not written yet. */
  readonly #writing = new Set<FetchState>()
  readonly #unreported = new Set<FetchState>()
  #forgotten: ForgottenPartition[] = []
  #epoch = 0
  #isConfirmed = false
  #fetchCount = 0

  constructor(nodeId: number) {
    this.#nodeId = nodeId
  }

  get size(): number {
    return this.#followed.size
  }

  /** The number of the last fetch. */
  get fetchCount(): number {
    return this.#fetchCount
  }

  /** True if all fetched records have been written to the logs. */
  get isWritten(): boolean {
    return this.#writing.size === 0
  }

  stateOf(partition: Partition): FetchState | undefined {
    return this.#followed.get(partition)
  }

  find(id: ForgottenPartition): FetchState | undefined {
    return this.#byId.get(id)
  }

  add(partition: Partition): FetchState {
    const { leaderEpoch } = partition
    const state = {
      partition,
      leaderEpoch,
      retryAtMs: 0,
      isSuspect: false,
      hasLoggedCorruption: false,
      sent: undefined,
      verifiedBy: Number.POSITIVE_INFINITY,
      leaderHighWatermark: 0,
      consumedUntilMs: Number.NEGATIVE_INFINITY,
    }
    this.#followed.set(partition, state)
    this.#byId.set(partition, state)
    return state
  }

  remove(state: FetchState): void {
    this.#followed.delete(state.partition)
    if (this.#byId.get(state.partition) === state) this.#byId.delete(state.partition)
    for (const set of [this.#changed, this.#unthrottled, this.#writing, this.#unreported]) set.delete(state)
    this.#leaveOut(state)
  }

  /** Must be called after every change to a partition's log, metadata or fetch state. */
  touch(state: FetchState): void {
    const { partition } = state
    if (this.#followed.get(partition) !== state) return
    this.#changed.add(state)
    this.#unreported.add(state)
    if (partition.isChanging || partition.log.writtenOffset === partition.log.logEndOffset) this.#writing.delete(state)
    else this.#writing.add(state)
  }

  /** Called when a partition has received records. */
  rotate(state: FetchState): void {
    // Within a session, the leader rotates the partitions.
    if (this.#isConfirmed) return
    // Move the partition to the end, because a response may fill up before it reaches the last partitions.
    this.#followed.delete(state.partition)
    this.#followed.set(state.partition, state)
  }

  /** Records whether the leader holds the session. If it does not, the next fetch is a full one. */
  confirm(hasSession: boolean): void {
    this.#isConfirmed = hasSession
  }

  /** Builds the next fetch, which the caller must send. Returns undefined if no partition can be fetched now. */
  nextFetch(nowMs: number, grantFor: (partition: Partition) => Grant | undefined, throttleRevision: unknown): FetchPlan | undefined {
    if (throttleRevision !== this.#throttleRevision) {
      this.#throttleRevision = throttleRevision
      for (const state of this.#unthrottled) this.#changed.add(state)
      this.#unthrottled.clear()
    }
    const isFull = !this.#isConfirmed
    const examined = [...(isFull ? this.#followed.values() : this.#changed)]
    const unready = examined.filter((state) => !isReady(state, nowMs))
    if (unready.length === this.#followed.size) return undefined
    this.#fetchCount++
    this.#changed.clear()
    this.#unreported.clear()
    for (const state of unready) {
      this.#leaveOut(state)
      this.#changed.add(state)
    }
    const partitions: ReplicaFetchPartition[] = []
    const grants = new Map<FetchState, Grant>()
    for (const state of examined) {
      if (!isReady(state, nowMs)) continue
      const position = positionOf(state)
      if (nowMs < state.consumedUntilMs) position.hasConsumers = true
      state.verifiedBy = Math.min(state.verifiedBy, this.#fetchCount)
      if (!state.partition.metadata.isr.includes(this.#nodeId)) {
        const grant = grantFor(state.partition)
        if (grant === undefined) this.#unthrottled.add(state)
        else {
          // The allowance changes with every fetch.
          this.#changed.add(state)
          grants.set(state, grant)
        }
        position.throttledMaxBytes = grant && Math.min(grant.bytes, THROTTLED_BYTES_MAX)
      }
      if (!isFull && state.sent !== undefined && isSame(state.sent, position)) continue
      state.sent = position
      partitions.push(position)
    }
    const forgotten = isFull ? [] : this.#forgotten
    this.#forgotten = []
    this.#epoch = isFull ? 1 : this.#epoch + 1
    return { request: { sessionEpoch: this.#epoch, partitions, forgotten }, grants, isPartial: unready.length > 0 }
  }

  /**
   * Builds a report of the progress that the leader's acknowledgements wait for, which the caller must send. Returns undefined if there is
   * none. All other changes wait for the next fetch.
   */
  nextReport(nowMs: number): SessionRequest | undefined {
    const partitions: ReplicaFetchPartition[] = []
    for (const state of this.#unreported) {
      const { sent, partition } = state
      if (sent === undefined || !isReady(state, nowMs)) continue
      const { logEndOffset, flushedOffset, logStartOffset } = partition.log
      if (sent.leaderEpoch !== partition.leaderEpoch || sent.fetchOffset !== logEndOffset) continue
      const hasFlushed = flushedOffset > sent.flushedOffset && partition.config.durability === 'fsync'
      if (!hasFlushed && logStartOffset === sent.logStartOffset) continue
      const position = { ...sent, flushedOffset, logStartOffset }
      // A report outside the session does not update it, so the next fetch has to repeat the position.
      if (this.#isConfirmed) state.sent = position
      partitions.push(position)
    }
    this.#unreported.clear()
    if (partitions.length === 0) return undefined
    return { sessionEpoch: this.#isConfirmed ? ++this.#epoch : 0, partitions, forgotten: [] }
  }

  #leaveOut(state: FetchState): void {
    if (state.sent === undefined) return
    this.#forgotten.push({ topicId: state.sent.topicId, partition: state.sent.partition })
    state.sent = undefined
    state.verifiedBy = Number.POSITIVE_INFINITY
  }
}

function isReady({ partition, retryAtMs }: FetchState, nowMs: number): boolean {
  return !partition.isChanging && retryAtMs <= nowMs
}

function positionOf({ partition: { topicId, partition, leaderEpoch, log }, isSuspect }: FetchState): ReplicaFetchPartition {
  return nextFetch(log, { topicId, partition, leaderEpoch, suspect: isSuspect }, PARTITION_BYTES)
}

function isSame(a: ReplicaFetchPartition, b: ReplicaFetchPartition): boolean {
  return (
    a.fetchOffset === b.fetchOffset &&
    a.flushedOffset === b.flushedOffset &&
    a.logStartOffset === b.logStartOffset &&
    a.leaderEpoch === b.leaderEpoch &&
    a.lastFetchedEpochPlusOne === b.lastFetchedEpochPlusOne &&
    a.suspect === b.suspect &&
    a.hasConsumers === b.hasConsumers &&
    a.throttledMaxBytes === b.throttledMaxBytes
  )
}
