/**
 * A metadata log that is always active, and commits a batch once its store has written it. Tests can delay or fail a write.
 *
 * Proposals that arrive during a write share the next write.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import { MetadataBatch } from '../../protocol/gen/tidemark/v1/metadata.ts'
import type { Leadership, LogFollower, MetadataLog, Unfollow } from '../../controller/feed/metadata-log.ts'
import type { MetadataStore } from './metadata-store.ts'

/** Maximum size of a batch. The largest real batch, a topic with 10,000 partitions, is under 2 MiB. */
export const BATCH_BYTES_MAX = 16 * 1024 * 1024

/** Maximum number of proposals queued behind the current write. */
export const PROPOSALS_MAX = 1024

const ALWAYS_ACTIVE: Leadership = { leaderId: 0, epoch: 1, isActive: true }

interface Proposal {
  readonly batch: MetadataBatch
  readonly entry: Buffer
  readonly committed: PromiseWithResolvers<number>
}

/** Opens a metadata log on `store`. The log takes ownership of the store and closes it. */
export async function openSingleVoterLog(store: MetadataStore): Promise<MetadataLog> {
  try {
    const entries = await store.load()
    return new SingleVoterLog(
      store,
      entries.map((entry) => MetadataBatch.decode(entry)),
    )
  } catch (error) {
    // Report the error from opening, not a secondary error from closing.
    await store.close().catch(() => {})
    throw error
  }
}

class SingleVoterLog implements MetadataLog {
  readonly #store: MetadataStore
  /** The committed batches, by offset. All are durable. Every follower has received all of them, except the one that is being delivered. */
  readonly #committed: MetadataBatch[]
  readonly #followers = new Set<LogFollower>()
  readonly #failed = Promise.withResolvers<Error>()
  #waiting: Proposal[] = []
  /**
   * The promise of the running write loop. The loop picks up new proposals, so it must clear this field in the same step in which it finds
   * the queue empty.
   */
  #writing: Promise<void> | undefined
  /** The reason why the log accepts no more proposals. */
  #end: TidemarkError | undefined
  #closing: Promise<void> | undefined

  constructor(store: MetadataStore, committed: MetadataBatch[]) {
    this.#store = store
    this.#committed = committed
  }

  get failed(): Promise<Error> {
    return this.#failed.promise
  }

  get committedOffset(): number {
    return this.#committed.length - 1
  }

  async propose(batch: MetadataBatch): Promise<number> {
    if (this.#end !== undefined) throw this.#end
    if (this.#waiting.length >= PROPOSALS_MAX)
      throw new TidemarkError('BUSY', `${PROPOSALS_MAX} metadata batches wait already`, { retryAfterMs: 500 })
    const entry = Buffer.from(MetadataBatch.encode(batch).finish())
    if (entry.length > BATCH_BYTES_MAX) {
      throw new TidemarkError('LIMIT_EXCEEDED', `a metadata batch of ${entry.length} bytes, at most ${BATCH_BYTES_MAX} are allowed`)
    }
    const proposal = { batch, entry, committed: Promise.withResolvers<number>() }
    this.#waiting.push(proposal)
    this.#writing ??= this.#write()
    return proposal.committed.promise
  }

  get leadership(): Leadership {
    return ALWAYS_ACTIVE
  }

  onLeadership(): Unfollow {
    return () => {}
  }

  describeQuorum(): never {
    throw new TidemarkError('UNSUPPORTED')
  }

  alterQuorum(): never {
    throw new TidemarkError('UNSUPPORTED')
  }

  notController(): TidemarkError {
    return new TidemarkError('NOT_CONTROLLER')
  }

  async readBarrier(): Promise<void> {
    if (this.#end !== undefined) throw this.#end
  }

  follow(fromOffset: number, { apply, load }: LogFollower): Unfollow {
    // A new object, so that the same follower can subscribe twice.
    const follower: LogFollower = { apply, load }
    this.#committed.slice(fromOffset).forEach((batch, index) => follower.apply(fromOffset + index, batch))
    this.#followers.add(follower)
    return () => this.#followers.delete(follower)
  }

  close(): Promise<void> {
    this.#closing ??= this.#stop()
    return this.#closing
  }

  async #stop(): Promise<void> {
    this.#end ??= new TidemarkError('SHUTTING_DOWN', undefined, { outcome: 'failed' })
    await this.#writing
    await this.#store.close()
  }

  async #write(): Promise<void> {
    while (this.#waiting.length > 0) {
      const group = this.#waiting
      this.#waiting = []
      try {
        await this.#store.append(
          this.#committed.length,
          group.map(({ entry }) => entry),
        )
        for (const proposal of group) this.#commit(proposal)
      } catch (error) {
        this.#fail(error, group)
      }
    }
    this.#writing = undefined
  }

  #commit({ batch, committed }: Proposal): void {
    // Copy the followers before adding the batch. A follower that subscribes during the delivery already receives the batch with the
    // earlier ones.
    const followers = [...this.#followers]
    const offset = this.#committed.push(batch) - 1
    for (const follower of followers) {
      if (this.#followers.has(follower)) follower.apply(offset, batch)
    }
    committed.resolve(offset)
  }

  /** Fails the log permanently, because the outcome of a write is unknown or a follower could not apply a batch. */
  #fail(cause: unknown, group: readonly Proposal[]): void {
    const message = `the metadata could not be written: ${cause instanceof Error ? cause.message : String(cause)}`
    const unwritten = this.#waiting
    this.#waiting = []
    this.#end = new TidemarkError('STORAGE_FAILED', message, { cause, outcome: 'failed' })
    const unknown = new TidemarkError('STORAGE_FAILED', message, { cause, outcome: 'indeterminate' })
    // Proposals that were already delivered have resolved, so rejecting them is a no-op.
    for (const { committed } of group) committed.reject(unknown)
    for (const { committed } of unwritten) committed.reject(this.#end)
    this.#failed.resolve(this.#end)
  }
}
