/**
 * The in-memory state of one partition of an internal topic, for one leader epoch on this node.
 *
 * ```
 * loading ──log replayed and committed──> active ──leadership lost, or a write rolled back──> closed
 * ```
 * If a write is rolled back, for example because the disk is full, the in-memory state is ahead of the log. The shard is then closed, and a
 * new one replays the log.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import type { Clock } from '../../runtime/runtime.ts'
import type { EncodedRecord, ShardLog } from './shard-log.ts'

/**
 * The maximum number of responses that may wait for their records to be committed. The wait is short, because one fsync of a few
 * milliseconds commits the records of all waiting responses.
 */
const WAITING_MAX = 20_000

/** The maximum number of records per batch in `changeInPieces`. */
const RECORDS_PER_BATCH_MAX = 2000

/**
 * The state under one key, such as a consumer group. Its records hold everything that must survive a failover. Other state, such as session
 * times, is rebuilt for each new shard.
 */
export interface Entity<StateRecord> {
  /** The offset after the entity's last record. Only the shard sets it. */
  writtenOffset: number
  /**
   * The entity's version: the log offset after its last change, not counting routine progress (`Decision.isProgress`). Only the shard sets
   * it.
   */
  changedOffset: number
  /** The entity's part of `Shard.memoryBytes`. Only the shard sets it. */
  countedBytes: number
  /**
   * An estimate of the entity's memory, for `limits.state_memory`. It must include everything that users can grow. It is read after every
   * request, so it must not iterate over the entity's items.
   */
  readonly memoryBytes: number
  /** True if the entity has no persistent state and is not in use, so that the shard may drop it from memory. */
  readonly isGone: boolean
  /** Applies one record, new or replayed. This is the only way in which the persistent state changes. */
  apply(record: StateRecord): void
  /** Called after the records of a change, or of the whole log, were applied. Any resulting timeouts start at `nowMs` (monotonic). */
  changed(nowMs: number): void
  /** Called when the shard closes. Must complete the entity's parked requests, so that clients retry. */
  abortRequests(): void
}

/** Describes one type of entity to the shard. */
export interface EntityKind<E extends Entity<StateRecord>, StateRecord> {
  /** The singular and plural names for messages and log events, such as "group" and "groups". */
  readonly noun: string
  readonly plural: string
  /** Creates an empty entity. */
  readonly create: (key: string) => E
  readonly keyOf: (record: StateRecord) => string
  readonly encode: (record: StateRecord) => EncodedRecord
  /** Decodes a stored record. Throws `CORRUPT_LOG` if the record is malformed or of an unknown type. */
  readonly decode: (key: Buffer | null, value: Buffer | null) => StateRecord
  /** Whether the entity belongs in `Shard.busy`. It may become true only through `change` or replay. */
  readonly isBusy?: (entity: E) => boolean
  /** The entity's contribution to `Shard.itemCount`, such as a group's offsets. It may depend only on the entity's records. */
  readonly countItems?: (entity: E) => number
  /** The subject under which `Shard.entitiesOf` finds the entity, such as a queue's topic. It must never change. */
  readonly subjectOf?: (entity: E) => string
}

/** The outcome of handling a request: the records to write and the response. */
export interface Decision<StateRecord, Result> {
  /** The state records to write. They are appended atomically, as one batch. */
  readonly records: readonly StateRecord[]
  /** Builds the response. Called after the records are applied; the response is sent once they are committed. */
  readonly respond: () => Result
  /**
   * True for routine progress, such as a member's offset commit. Such a change does not advance the entity's version, so requests that are
   * conditional on that version still succeed.
   */
  readonly isProgress?: boolean
}

export interface ShardParts<E extends Entity<StateRecord>, StateRecord> {
  readonly kind: EntityKind<E, StateRecord>
  readonly partition: number
  readonly log: ShardLog
  readonly clock: Clock
  /**
   * How long the previous coordinator may keep responding after a failover. The timeouts of replayed entities are extended by this time.
   */
  readonly graceMs: () => number
  /** Called after replay, to load anything that handling these entities requires. */
  readonly prepare: (entities: Iterable<E>) => Promise<void>
  /** Called when the in-memory state may differ from the log, so that the shard must be replaced. */
  readonly broken: (error: TidemarkError) => void
}

export class Shard<E extends Entity<StateRecord>, StateRecord> {
  readonly partition: number
  readonly #parts: ShardParts<E, StateRecord>
  readonly #entities = new Map<string, E>()
  readonly #busy = new Set<E>()
  readonly #bySubject = new Map<string, Set<E>>()
  #itemCount = 0
  #memoryBytes = 0
  /** The reason passed to `close`. */
  #closed: TidemarkError | undefined
  #isActive = false
  #waitingCount = 0
  /** The offset after the last record that this shard wrote. */
  #writtenOffset = 0
  /**
   * The version reported for a key that has no entity in memory. Every entity that the shard has dropped was last changed or deleted below
   * this offset.
   */
  #unknownKeyVersion = 0
  /**
   * The shard monitors the records below this offset until they are committed or rolled back, because their requests have timed out and no
   * longer wait for the outcome.
   */
  #watchedOffset = 0

  constructor(parts: ShardParts<E, StateRecord>) {
    this.partition = parts.partition
    this.#parts = parts
  }

  get isActive(): boolean {
    return this.#isActive && this.#closed === undefined
  }

  get entities(): ReadonlyMap<string, E> {
    return this.#entities
  }

  /** The entities that need periodic work. A tick that visits only these spends no time on idle entities. */
  get busy(): ReadonlySet<E> {
    return this.#busy
  }

  /** The sum of `EntityKind.countItems` over all entities. */
  get itemCount(): number {
    return this.#itemCount
  }

  /** The estimated memory of all entities, including those that are replayed so far. */
  get memoryBytes(): number {
    return this.#memoryBytes
  }

  entitiesOf(subject: string): Iterable<E> {
    return this.#bySubject.get(subject) ?? []
  }

  /** Replays the log. Resolves when the shard is active or closed. Rejects if the log cannot be read. */
  async load(): Promise<void> {
    const { kind, log, clock, graceMs, prepare } = this.#parts
    const endOffset = await log.replay(
      (key, value) => this.#replay(kind.decode(key, value)),
      () => this.#closed !== undefined,
    )
    if (this.#closed === undefined) await prepare(this.#entities.values())
    if (this.#closed !== undefined) return
    this.#unknownKeyVersion = endOffset
    const fromMs = clock.monotonic() + graceMs()
    for (const [key, entity] of this.#entities) {
      entity.changedOffset = endOffset
      if (!entity.isGone) entity.changed(fromMs)
      this.#store(key, entity)
      this.#itemCount += kind.countItems?.(entity) ?? 0
      this.#updateBusy(entity)
    }
    this.#isActive = true
  }

  /** Throws if the shard is loading or closed. */
  checkActive(): void {
    if (this.#closed !== undefined) throw this.#closed
    if (!this.#isActive) {
      throw new TidemarkError(
        'COORDINATOR_LOAD_IN_PROGRESS',
        `this node is still loading the ${this.#parts.kind.plural} that it has taken over`,
        {
          retryAfterMs: 50,
          outcome: 'failed',
        },
      )
    }
  }

  /**
   * Calls `decide`, then writes and applies its records in the same event loop turn, so that the next request sees the change. Resolves
   * when the entity's last record is committed, even if this call wrote nothing.
   *
   * If `decide` throws or the append fails, the promise rejects and nothing has changed. If the commit times out, the promise rejects but
   * the records may still be committed. For an unknown key, `decide` gets an empty entity, which is dropped afterwards if `isGone` is still
   * true.
   */
  change<Result>(key: string, decide: (entity: E) => Decision<StateRecord, Result>): Promise<Result> {
    try {
      this.checkActive()
      if (this.#waitingCount >= WAITING_MAX)
        throw new TidemarkError('BUSY', `${this.#waitingCount} requests are waiting for their records to be committed`, {
          retryAfterMs: 100,
          outcome: 'failed',
        })
      const entity = this.#entity(key)
      const { records, respond, isProgress = false } = decide(entity)
      this.#write(key, entity, records, isProgress)
      const response = respond()
      this.#retainIfInUse(key, entity)
      this.#updateBusy(entity)
      return this.#whenCommitted(entity.writtenOffset).then(() => response)
    } catch (error) {
      return Promise.reject(TidemarkError.from(error))
    }
  }

  /** Resolves when every record written so far for the key is committed. */
  committed(key: string): Promise<void> {
    return this.change(key, () => ({ records: [], respond: () => undefined }))
  }

  /**
   * Like `change`, but for changes that are too large for one batch. Writes a prefix of the records and calls `decide` again, until none
   * are left. Each prefix must leave the entity in a valid state.
   */
  async changeInPieces(key: string, decide: (entity: E) => readonly StateRecord[]): Promise<void> {
    let leftCount = 0
    do {
      leftCount = await this.change(key, (entity) => {
        const records = decide(entity)
        return { records: records.slice(0, RECORDS_PER_BATCH_MAX), respond: () => records.length - RECORDS_PER_BATCH_MAX }
      })
    } while (leftCount > 0)
  }

  /** Closes the shard and aborts its parked requests. All later requests fail with `reason`. */
  close(reason: TidemarkError): void {
    if (this.#closed !== undefined) return
    this.#closed = reason
    for (const entity of this.#entities.values()) entity.abortRequests()
    this.#entities.clear()
    this.#busy.clear()
    this.#bySubject.clear()
    this.#memoryBytes = 0
  }

  #updateBusy(entity: E): void {
    if (!entity.isGone && this.#parts.kind.isBusy?.(entity) === true) this.#busy.add(entity)
    else this.#busy.delete(entity)
  }

  #entity(key: string): E {
    const known = this.#entities.get(key)
    if (known !== undefined) return known
    const created = this.#parts.kind.create(key)
    // The entity may have just been deleted, so a "not found" response must wait until the shard's last record is committed.
    created.writtenOffset = this.#writtenOffset
    created.changedOffset = this.#unknownKeyVersion
    return created
  }

  #replay(record: StateRecord): void {
    const key = this.#parts.kind.keyOf(record)
    const entity = this.#entity(key)
    entity.apply(record)
    this.#store(key, entity, true)
  }

  /** Adds, updates or removes an entity in memory. Returns whether it was there before. */
  #store(key: string, entity: E, isKept = !entity.isGone): boolean {
    const bytes = isKept ? entity.memoryBytes : 0
    this.#memoryBytes += bytes - entity.countedBytes
    entity.countedBytes = bytes
    const wasKept = this.#entities.has(key)
    if (isKept === wasKept) return wasKept
    if (isKept) this.#entities.set(key, entity)
    else this.#entities.delete(key)
    const subject = this.#parts.kind.subjectOf?.(entity)
    if (subject === undefined) return wasKept
    const same = this.#bySubject.get(subject) ?? new Set()
    if (isKept) this.#bySubject.set(subject, same.add(entity))
    else if (same.delete(entity) && same.size === 0) this.#bySubject.delete(subject)
    return wasKept
  }

  #write(key: string, entity: E, records: readonly StateRecord[], isProgress: boolean): void {
    if (records.length === 0) return
    const { kind, log, clock } = this.#parts
    this.#writtenOffset = log.append(records.map(kind.encode))
    entity.writtenOffset = this.#writtenOffset
    if (!isProgress) entity.changedOffset = this.#writtenOffset
    this.#itemCount -= kind.countItems?.(entity) ?? 0
    for (const record of records) entity.apply(record)
    this.#itemCount += kind.countItems?.(entity) ?? 0
    entity.changed(clock.monotonic())
    this.#updateBusy(entity)
    this.#store(key, entity)
    if (entity.isGone) this.#unknownKeyVersion = this.#writtenOffset
  }

  /**
   * Keeps the entity in memory unless `isGone` is true. An entity can be in use without having records, such as a classic group whose first
   * members are still joining.
   */
  #retainIfInUse(key: string, entity: E): void {
    if (this.#store(key, entity) && entity.isGone) this.#unknownKeyVersion = Math.max(this.#unknownKeyVersion, entity.changedOffset)
  }

  #whenCommitted(offset: number): Promise<void> {
    this.#waitingCount++
    return new Promise((resolve, reject) => {
      this.#parts.log.whenCommitted(offset, (error) => {
        this.#waitingCount--
        if (error === undefined) {
          resolve()
          return
        }
        if (mayYetCommit(error)) this.#watch(offset)
        else this.#parts.broken(error)
        reject(this.#closed ?? error)
      })
    })
  }

  /**
   * Monitors uncommitted records whose request has timed out. If they are rolled back later, the in-memory state is ahead of the log, so
   * the shard is reported as broken.
   */
  #watch(offset: number): void {
    if (this.#closed !== undefined || offset <= this.#watchedOffset) return
    const watched = this.#writtenOffset
    this.#watchedOffset = watched
    this.#parts.log.whenCommitted(watched, (error) => {
      // Stop if the records are committed, or if a later `#watch` call now monitors them.
      if (error === undefined || watched < this.#watchedOffset) return
      this.#watchedOffset = 0
      if (mayYetCommit(error)) this.#watch(watched)
      else this.#parts.broken(error)
    })
  }
}

/** Whether the records may still be committed after this error. They are still in the log, and stay there while this node is the leader. */
function mayYetCommit({ code }: TidemarkError): boolean {
  return code === 'REQUEST_TIMED_OUT' || code === 'NOT_ENOUGH_REPLICAS_AFTER_APPEND'
}
