/**
 * The journals of one internal topic: finds their shards, changes them, reads their records and deletes their garbage. A journal belongs to
 * a topic, and is deleted with it.
 */
import type { TopicMetadata } from '../../controller/metadata/image.ts'
import { enableFeature } from '../../controller/requests/enable-feature.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { JournalRecord } from '../../protocol/gen/tidemark/v1/journals.ts'
import { shardOfJournal } from '../../protocol/journals/entries.ts'
import { InternalTopic, replicationSettings } from '../coordinator/internal-topic.ts'
import { PartitionShardLog } from '../coordinator/shard-log.ts'
import type { Shard } from '../coordinator/shard.ts'
import { Shards } from '../coordinator/shards.ts'
import type { Task } from '../limits/failing-tasks.ts'
import type { Partition } from '../partitions/partition.ts'
import type { PartitionServices } from '../partitions/services.ts'
import { RecordReader } from '../queues/leader/record-reader.ts'
import type { Router, Target } from '../records/router.ts'
import { CombiningLog } from './combining-log.ts'
import { JournalDraft } from './journal-draft.ts'
import { type Journal, journalKey, outcomeKey, type StoredRecord } from './journal.ts'
import { RecentRecords } from './recent-records.ts'
import { decodeStored, encodeStored } from './stored-records.ts'
import { Waiters } from './waiters.ts'

export type JournalServices = PartitionServices & { readonly router: Router; readonly schedules: { nowMs(): number } }

export interface CoordinatorLease {
  readonly isUpToDate: () => boolean
  readonly graceMs: () => number
}

export type JournalShard<J extends Journal> = Shard<J, StoredRecord>
export type Owner = Pick<TopicMetadata, 'name' | 'topicId'>

export interface JournalKind<J extends Journal> {
  readonly topic: string
  readonly noun: string
  readonly plural: string
  /** The background task under which failures are reported. */
  readonly task: Task
  readonly create: (key: string) => J
  /** Whether `tick` needs the journal in `Shard.busy`. */
  readonly isBusy?: (journal: J) => boolean
  readonly activated: (shard: JournalShard<J>) => void
  readonly tick: (shard: JournalShard<J>) => void
  /** Called when records were applied, before they are committed. */
  readonly written: (shard: JournalShard<J>, journal: J, records: readonly StoredRecord[]) => void
}

interface Opened {
  readonly partition: Partition
  readonly log: CombiningLog
  readonly recent: RecentRecords
}

/** The maximum number of tombstones that a shard writes in one tick. */
const TOMBSTONES_PER_TICK = 5000

/** The maximum number of journals that a shard deletes in one tick. */
export const DELETIONS_PER_TICK = 200

export class JournalStore<J extends Journal> {
  readonly topic: InternalTopic
  /** The requests that wait for a journal to change, by its key. */
  readonly waiters: Waiters
  readonly #broker: JournalServices
  readonly #kind: JournalKind<J>
  readonly #shards: Shards<J, StoredRecord>
  /** The partition and the log of each shard that this node has opened. */
  readonly #opened = new Map<number, Opened>()
  readonly #unsubscribe: () => void

  constructor(broker: JournalServices, lease: CoordinatorLease, kind: JournalKind<J>) {
    const { config, view, controller, runtime, time, partitions, failingTasks } = broker
    this.#broker = broker
    this.#kind = kind
    this.waiters = new Waiters(broker.purgatory)
    this.topic = new InternalTopic({ name: kind.topic, view, controller, partitions: 0, ...replicationSettings(config) })
    const isBusy = (journal: J): boolean => journal.garbage !== undefined || kind.isBusy?.(journal) === true
    this.#shards = new Shards({
      ...{ nodeId: config.nodeId, runtime, failingTasks, view, partitions, topic: this.topic, ...lease },
      kind: { ...kind, keyOf: ({ key }) => key, encode: encodeStored, decode: decodeStored, isBusy },
      openLog: (partition) => {
        const hasRoom = (): boolean => partition.log.unwrittenBytes <= partition.budget.maxBytes
        const log = new CombiningLog(new PartitionShardLog(partition, runtime, time), () => partition.log.logEndOffset, hasRoom)
        this.#opened.set(partition.partition, { partition, log, recent: new RecentRecords() })
        this.waiters.wakeAll()
        return log
      },
      prepare: () => time.whenKnown(runtime.clock.monotonic()),
      activated: (shard) => {
        kind.activated(shard)
        this.waiters.wakeAll()
      },
      tick: (shard) => {
        kind.tick(shard)
        this.#collectGarbage(shard)
      },
    })
    this.#unsubscribe = view.subscribe((_image, { changedTopics, removedTopics, changedGroups }) => {
      const isAffected = removedTopics.length + changedGroups.length > 0 || changedTopics.some(({ name }) => name === kind.topic)
      if (isAffected) runtime.timers.nextTurn(() => this.waiters.wakeAll())
    })
  }

  get memoryBytes(): number {
    return this.#shards.memoryBytes
  }

  /** The coordinator of each shard. */
  get leaders(): number[] {
    return this.topic.metadata?.partitions.map(({ leader }) => leader) ?? []
  }

  /** The cluster time, which the test clock can advance. */
  nowMs(): number {
    return Math.floor(this.#broker.schedules.nowMs())
  }

  active(): JournalShard<J>[] {
    return this.#shards.active()
  }

  /** Whether some shard of this node is not active yet. */
  get isLoading(): boolean {
    return this.#shards.loading().length > 0
  }

  /** Creates the internal topic on first use. */
  async enable(): Promise<void> {
    if (this.topic.metadata !== undefined) return
    await enableFeature(this.#broker, 'journals')
    await this.#shards.ensureTopic()
  }

  /** Whether the internal topic exists. The controller confirms that it does not. */
  async isEnabled(): Promise<boolean> {
    if (this.topic.metadata === undefined) await this.#broker.catchUp.requireSync()
    return this.topic.metadata !== undefined
  }

  /** The partition whose leader coordinates a journal. */
  targetOf(topic: string, id: string): Target {
    return { topic: this.topic.name, partition: shardOfJournal(topic, id, this.topic.metadata?.partitions.length ?? 1) }
  }

  /** Throws a retriable error unless this node coordinates the journal, and has loaded its shard. */
  locate({ name, topicId }: Owner, id: string): { readonly shard: JournalShard<J>; readonly key: string } {
    const shard = this.#shards.existingShardAt(this.targetOf(name, id).partition, id)
    shard.checkActive()
    return { shard, key: journalKey(topicId, id) }
  }

  /** Like `Shard.change`. `decide` fills the draft, and returns a function that builds the response after the records are applied. */
  change<Result>(shard: JournalShard<J>, key: string, decide: (journal: J, draft: JournalDraft) => () => Result): Promise<Result> {
    return shard.change(key, (journal) => {
      const { log, recent } = this.#openedFor(shard)
      const draft = new JournalDraft(journal, log.endOffset, this.nowMs())
      const respond = decide(journal, draft)
      const { records } = draft
      return {
        records,
        respond: () => {
          if (records.length > 0) {
            for (const stored of records) if (stored.kind === 'record' && stored.value !== null) recent.add(stored.offset, stored.value)
            this.#kind.written(shard, journal, records)
            this.waiters.wake(key)
            if (journal.outcomePosition !== undefined || !journal.exists) this.waiters.wake(outcomeKey(key))
          }
          return respond()
        },
      }
    })
  }

  /** Like `change`, for the node's own work, whose failure is reported as a health warning. The caller repeats it in a later tick. */
  maintain(shard: JournalShard<J>, key: string, decide: (journal: J, draft: JournalDraft) => void): void {
    this.monitor(
      shard,
      this.change(shard, key, (journal, draft) => {
        decide(journal, draft)
        return () => {}
      }),
    )
  }

  /** Reports the outcome of background work in a shard. */
  monitor(shard: JournalShard<J>, work: Promise<unknown>): void {
    const { failingTasks } = this.#broker
    const name = `${this.topic.name}-${shard.partition}`
    work.then(
      () => failingTasks.succeeded(this.#kind.task, name),
      (error: unknown) => failingTasks.failed(this.#kind.task, { name, topic: this.topic.name, isCurrent: () => shard.isActive }, error),
    )
  }

  /** Deletes a journal. Its garbage comes first, because that may include an earlier beginning. */
  delete(shard: JournalShard<J>, journal: J): void {
    if (journal.exists && journal.garbage === undefined)
      this.maintain(shard, journal.key, (_, draft) => draft.records.push(...journal.deletion()))
  }

  /** Whether a topic was deleted and cannot be restored any more. */
  isOrphaned(topicId: string): boolean {
    const { view, isUpToDate } = this.#broker
    return !view.image.topicNamesById.has(topicId) && !view.image.restorableTopics.has(topicId) && isUpToDate()
  }

  /** Reads committed records, by offset. It omits those that exceed `maxBytes`, but not the first. */
  async read(shard: JournalShard<J>, offsets: Iterable<number>, maxBytes: number): Promise<Map<number, JournalRecord>> {
    const { partition, recent } = this.#openedFor(shard)
    const found = new Map<number, JournalRecord>()
    const missing = new Set<number>()
    for (const offset of offsets) {
      const record = recent.get(offset)
      if (record === undefined) missing.add(offset)
      else found.set(offset, record)
    }
    shard.checkActive()
    if (missing.size === 0) return found
    const reader = new RecordReader(partition, this.#broker.readMemory)
    try {
      const { records } = await reader.at(
        [...missing].sort((a, b) => a - b),
        maxBytes,
        true,
      )
      shard.checkActive()
      for (const { offset, value } of records.values()) if (value !== null) found.set(offset, JournalRecord.decode(value))
      return found
    } finally {
      reader.close()
    }
  }

  /** Reads one committed record of a journal. Throws a retriable error if the journal has lost it meanwhile. */
  async recordAt(shard: JournalShard<J>, offset: number): Promise<JournalRecord> {
    const record = (await this.read(shard, [offset], 1)).get(offset)
    if (record === undefined) throw new TidemarkError('BUSY', `the ${this.#kind.noun} has changed while it was read`, { outcome: 'failed' })
    return record
  }

  close(reason: TidemarkError): void {
    this.#unsubscribe()
    this.#shards.close(reason)
  }

  #openedFor({ partition }: JournalShard<J>): Opened {
    return this.#opened.get(partition) as Opened
  }

  #collectGarbage(shard: JournalShard<J>): void {
    let left = TOMBSTONES_PER_TICK
    for (const { key, garbage } of shard.busy) {
      if (garbage === undefined) continue
      const offsets = [...garbage.values().take(left)]
      this.maintain(shard, key, (_, draft) => {
        for (const offset of offsets) draft.records.push({ kind: 'record', key, offset, value: null })
      })
      // A batch costs about as much as 20 tombstones.
      left -= offsets.length + 20
      if (left <= 0) return
    }
  }
}
