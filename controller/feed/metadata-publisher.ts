/**
 * Delivers committed batches to the metadata log's subscribers.
 *
 * It retains the newest batches and a snapshot of the earlier ones. A subscriber that starts before the retained batches receives the
 * snapshot first.
 */
import { type MetadataBatch, MetadataSnapshot } from '../../protocol/gen/tidemark/v1/metadata.ts'
import { invariant } from '../../runtime/invariant.ts'
import type { LogFollower, Unfollow } from './metadata-log.ts'
import type { LazySnapshot } from '../metadata/snapshot.ts'

export class MetadataPublisher {
  readonly #followers = new Set<LogFollower>()
  /** The newest snapshot as an encoded `MetadataSnapshot`, which covers the batches below `#snapshotVersion`. */
  #snapshot: Uint8Array = new Uint8Array()
  /** The decoded `#snapshot`, kept from start-up until the first subscriber has loaded it. */
  #decoded: MetadataSnapshot | undefined
  #snapshotVersion = 0
  #batches: MetadataBatch[] = []
  /** Offset of the first of `#batches`; not above `#snapshotVersion`. */
  #start = 0

  /** Offset of the next batch. */
  get nextOffset(): number {
    return this.#start + this.#batches.length
  }

  /** The number of batches that the newest snapshot covers. */
  get snapshotVersion(): number {
    return this.#snapshotVersion
  }

  /** Whether all batches from `fromOffset` on are retained. */
  reaches(fromOffset: number): boolean {
    return fromOffset >= this.#start && fromOffset <= this.nextOffset
  }

  follow(fromOffset: number, { apply, load, takeSnapshot }: LogFollower): Unfollow {
    // Copy the object, so that the same subscriber can be registered twice.
    const follower: LogFollower = takeSnapshot === undefined ? { apply, load } : { apply, load, takeSnapshot }
    let next = fromOffset
    if (!this.reaches(next)) {
      follower.load(this.#decoded ?? MetadataSnapshot.decode(this.#snapshot))
      next = this.#snapshotVersion
    }
    this.#decoded = undefined
    for (const [index, batch] of this.#batches.slice(next - this.#start).entries()) follower.apply(next + index, batch)
    this.#followers.add(follower)
    return () => this.#followers.delete(follower)
  }

  /** Returns up to `maxCount` batches from `fromOffset`, which must still be retained. */
  batchesFrom(fromOffset: number, maxCount: number): readonly MetadataBatch[] {
    invariant(this.reaches(fromOffset), 'the requested batches are retained')
    return this.#batches.slice(fromOffset - this.#start, fromOffset - this.#start + maxCount)
  }

  get encodedSnapshot(): Uint8Array {
    return this.#snapshot
  }

  /** Delivers the next batch to every subscriber and returns its offset. */
  publish(batch: MetadataBatch): number {
    const offset = this.nextOffset
    // Copy the set first. A subscriber that is added during delivery receives this batch from `follow`.
    const followers = [...this.#followers]
    this.#batches.push(batch)
    for (const follower of followers) {
      if (this.#followers.has(follower)) follower.apply(offset, batch)
    }
    return offset
  }

  /** Resets the publisher and every subscriber to a snapshot. */
  replace(snapshot: MetadataSnapshot, encoded: Uint8Array): void {
    this.#batches = []
    this.#start = snapshot.version
    this.#snapshotVersion = snapshot.version
    this.#snapshot = encoded
    this.#decoded = this.#followers.size === 0 ? snapshot : undefined
    for (const follower of [...this.#followers]) follower.load(snapshot)
  }

  /** Takes a snapshot from the first subscriber that supports it. Returns undefined if none does. */
  takeSnapshot(): LazySnapshot | undefined {
    for (const { takeSnapshot } of this.#followers) if (takeSnapshot !== undefined) return takeSnapshot()
    return undefined
  }

  /**
   * Replaces the batches below `version` with `snapshot`. The last `kept` of those batches are retained, so that a node that lags slightly
   * does not need the snapshot.
   */
  compact(version: number, snapshot: Uint8Array, kept: number): void {
    this.#snapshot = snapshot
    this.#decoded = undefined
    this.#snapshotVersion = version
    const droppedCount = Math.max(0, version - kept - this.#start)
    this.#batches = this.#batches.slice(droppedCount)
    this.#start += droppedCount
  }

  clear(): void {
    this.#followers.clear()
  }
}
