/**
 * A seeded workload on a log: appends, transactions, flushes, checkpoints, segment rolls, retention or compaction, truncation, restarts and crashes. At
 * every file system call, the `onCall` callback receives the state that must be recovered after a power loss at that point.
 */
import type { DataDir } from '../../log/directory/data-dir.ts'
import type { PartitionLog } from '../../log/partition-log.ts'
import { isCompacted, type TopicConfig } from '../../protocol/settings/topic-config.ts'
import { MemoryFiles } from '../../testing/memory-files.ts'
import { compact, compactedConfig, roll } from '../log/compaction-support.ts'
import { configOf, createWorld, JOURNALS, ManualTime, openDir, openOrders, type TestWorld } from '../log/support.ts'
import { type HistoryBatch, nextStamp } from '../log/transaction-history.ts'
import { between, type Chance, pick, pickWeighted, streamOf } from '../support/random.ts'
import { encode } from './batches.ts'
import type { Expected, SentBatch, WrittenRecord } from './expected.ts'
import { chooseImage } from './images.ts'

const KEYS = ['a', 'b', 'c', 'd', 'e', 'f'] as const
const PRODUCERS = [1, 2] as const
const TRANSACTIONAL_PRODUCERS = [3, 4] as const

interface Step {
  readonly weight: number
  readonly take: (log: LogAtWork) => Promise<void> | void
}

const WRITING: readonly Step[] = [
  { weight: 12, take: (log) => log.append() },
  { weight: 6, take: (log) => log.turn() },
  { weight: 4, take: (log) => log.flush() },
  { weight: 2, take: (log) => log.passTime() },
]

/** The additional operations of every third workload. */
const TRANSACTIONS: readonly Step[] = [
  { weight: 8, take: (log) => log.appendInTransaction() },
  { weight: 8, take: (log) => log.endTransaction() },
]

const ENDING: readonly Step[] = [
  { weight: 0.5, take: (log) => log.restart() },
  { weight: 1, take: (log) => log.crash() },
]

/** The weighted random operations for a log with retention. */
const DELETING: readonly Step[] = [
  ...WRITING,
  { weight: 1, take: (log) => log.retain() },
  { weight: 1, take: (log) => log.deleteRecords() },
  { weight: 1, take: (log) => log.cut() },
  ...ENDING,
]

/** The weighted random operations for a compacted log. */
const COMPACTING: readonly Step[] = [
  ...WRITING,
  { weight: 2, take: (log) => log.compact() },
  { weight: 0.5, take: (log) => log.cut() },
  ...ENDING,
]

export class LogAtWork {
  readonly #chance: Chance
  readonly #config: TopicConfig
  readonly #hasTransactions: boolean
  readonly #onCall: (files: MemoryFiles, expected: Expected) => void
  #world: TestWorld
  #dir!: DataDir
  #log!: PartitionLog
  #records: readonly WrittenRecord[] = []
  #sent: readonly SentBatch[] = []
  #history: readonly HistoryBatch[] = []
  #durable = 0
  /** Offset of the truncation in progress, or infinity if there is none. It removes the records from there on, even acknowledged ones. */
  #cutAt = Number.POSITIVE_INFINITY
  #startMin = 0
  #startMax = 0
  /** Whether the data directory is open and not closing, so that a crash now must not look like a clean shutdown. */
  #isInUse = false
  /** Compaction may have removed records below this offset, so the workload does not truncate the log below it. */
  #compactedBelow = 0
  #epoch = 1
  #count = 0

  constructor(seed: number, onCall: (files: MemoryFiles, expected: Expected) => void) {
    this.#chance = streamOf(seed, 'log')
    const durability = pick(this.#chance, ['fsync', 'fsync', 'replicated', 'none'] as const)
    this.#config =
      this.#chance() < 0.35
        ? compactedConfig({ durability, deleteRetentionMs: 5000 })
        : configOf({
            durability,
            segmentBytes: pick(this.#chance, [600, 1500, 4000]),
            indexIntervalBytes: 128,
            retentionBytes: 6000,
            fileDeleteDelayMs: 0,
          })
    this.#hasTransactions = seed % 3 === 2
    this.#onCall = onCall
    this.#world = createWorld(new MemoryFiles({ pause: this.#called }), new ManualTime())
  }

  /** Creates the log, runs `steps` random steps and closes it. */
  async work(steps: number): Promise<void> {
    await this.#open()
    const kinds = [...(isCompacted(this.#config) ? COMPACTING : DELETING), ...(this.#hasTransactions ? TRANSACTIONS : [])]
    for (let n = 0; n < steps; n++) await pickWeighted(this.#chance, kinds).take(this)
    await this.#close()
  }

  #nextRecords(): WrittenRecord[] {
    const count = 1 + Math.floor(this.#chance() * 4)
    const end = this.#log.logEndOffset
    return Array.from({ length: count }, (_, at) => ({
      offset: end + at,
      key: pick(this.#chance, KEYS),
      value: this.#chance() < 0.1 ? null : `${this.#count++}:${'x'.repeat(Math.floor(this.#chance() * 400))}`,
      timestampMs: this.#world.time.nowMs + at,
      epoch: this.#epoch,
    }))
  }

  append(): void {
    const end = this.#log.logEndOffset
    const records = this.#nextRecords()
    const producerId = this.#chance() < 0.5 ? pick(this.#chance, PRODUCERS) : undefined
    const last = this.#sent.findLast((batch) => batch.producerId === producerId)
    const batch = producerId && { producerId, baseSequence: last === undefined ? 0 : last.baseSequence + last.records.length }
    this.#log.append(encode(records, batch), { leaderEpoch: this.#epoch })
    this.#noteAppended('plain', -1, records)
    if (batch !== undefined) this.#sent = [...this.#sent, { ...batch, baseOffset: end, records }]
  }

  appendInTransaction(): void {
    const records = this.#nextRecords()
    const { id: producerId, baseSequence } = nextStamp(this.#history, pick(this.#chance, TRANSACTIONAL_PRODUCERS))
    this.#log.append(encode(records, { producerId, baseSequence }, true), { leaderEpoch: this.#epoch })
    this.#noteAppended('records', producerId, records)
  }

  endTransaction(): void {
    const [producerId, committed] = [pick(this.#chance, TRANSACTIONAL_PRODUCERS), this.#chance() < 0.5]
    this.#log.appendMarker({ producerId, epoch: 0, number: 0, committed }, this.#epoch)
    this.#noteAppended(committed ? 'commit' : 'abort', producerId, [])
  }

  #noteAppended(kind: HistoryBatch['kind'], producerId: number, written: readonly WrittenRecord[]): void {
    const endOffset = this.#log.logEndOffset
    const records = written.map(({ offset, key, value }) => ({ offset, key, value }))
    const baseOffset = records[0]?.offset ?? endOffset - 1
    this.#records = [...this.#records, ...written]
    this.#history = [...this.#history, { kind, producerId, epoch: 0, baseOffset, endOffset, records }]
  }

  /** Lets pending operations run for a few event loop turns. */
  async turn(): Promise<void> {
    for (let turns = 1 + Math.floor(this.#chance() * 3); turns > 0; turns--) await new Promise(setImmediate)
  }

  async flush(): Promise<void> {
    await this.#log.flush()
  }

  /** Advances the clock, so that checkpoints and fsyncs become due and tombstones age. */
  async passTime(): Promise<void> {
    this.#world.time.advance(Math.floor(between(this.#chance, 500, 70_000)))
    await this.turn()
  }

  async retain(): Promise<void> {
    this.#startMax = this.#log.logEndOffset
    await this.#log.applyRetention(this.#log.flushedOffset)
    this.#noteStart()
  }

  async deleteRecords(): Promise<void> {
    const offset = Math.floor(between(this.#chance, this.#startMin, this.#durable + 1))
    this.#startMax = Math.max(this.#startMax, offset)
    await this.#log.deleteRecordsBefore(offset)
    this.#noteStart()
  }

  async compact(): Promise<void> {
    await this.#log.flush()
    await roll(this.#log, this.#world)
    this.#compactedBelow = this.#log.logEndOffset
    await compact(this.#log, this.#world, { memoryBytes: pick(this.#chance, [1 << 12, 1 << 20]) })
  }

  /** Truncates the log, like a follower that has diverged from its leader. */
  async cut(): Promise<void> {
    const least = Math.max(this.#startMin, this.#compactedBelow, this.#log.logEndOffset - 12)
    const starts = this.#history.map(({ baseOffset }) => baseOffset)
    const from = starts.find((start) => start >= least) ?? this.#log.logEndOffset
    const offset = Math.floor(between(this.#chance, from, this.#log.logEndOffset + 1))
    // Truncation removes whole batches.
    const kept = offset === this.#log.logEndOffset ? offset : (starts.findLast((start) => start <= offset) ?? offset)
    this.#cutAt = kept
    this.#durable = Math.min(this.#durable, kept)
    const { log, failure } = await this.#dir.truncateLog(this.#log, offset)
    if (failure !== undefined) throw failure
    this.#cutAt = Number.POSITIVE_INFINITY
    this.#epoch++
    this.#take(log)
  }

  async restart(): Promise<void> {
    await this.#close()
    this.#world = createWorld(this.#world.files.kill(), this.#world.time)
    await this.#open()
  }

  /** Simulates a power loss and continues with the recovered log. */
  async crash(): Promise<void> {
    const { files, time } = this.#world
    this.#isInUse = false
    const image = chooseImage(files, this.#chance, this.#called)
    files.kill()
    this.#world = createWorld(image, time)
    await this.#open()
  }

  readonly #called = (): Promise<void> => {
    this.#onCall(this.#world.files, {
      config: this.#config,
      nowMs: this.#world.time.nowMs,
      records: this.#records,
      sent: this.#sent,
      history: this.#history,
      durable: this.#durable,
      startMin: this.#startMin,
      startMax: this.#startMax,
      mayBeClean: !this.#isInUse,
    })
    return Promise.resolve()
  }

  async #open(): Promise<void> {
    this.#dir = await openDir(this.#world, { openFilesMax: 4, journal: pick(this.#chance, JOURNALS) })
    this.#isInUse = true
    this.#take(await openOrders(this.#dir, this.#config))
  }

  async #close(): Promise<void> {
    this.#isInUse = false
    await this.#dir.close()
  }

  /** Continues the workload on a log that was just opened or truncated, and discards the expected records beyond its end. */
  #take(log: PartitionLog): void {
    this.#log = log
    const end = log.logEndOffset
    this.#records = this.#records.filter(({ offset }) => offset < end)
    this.#sent = this.#sent.filter(({ baseOffset }) => baseOffset < end)
    this.#history = this.#history.filter(({ baseOffset }) => baseOffset < end)
    this.#durable = log.flushedOffset
    this.#noteStart()
    log.setListener({
      advanced: () => {
        if (this.#log === log) this.#durable = Math.max(this.#durable, Math.min(log.flushedOffset, this.#cutAt))
      },
      undone() {},
    })
  }

  #noteStart(): void {
    this.#startMin = this.#log.logStartOffset
    this.#startMax = this.#startMin
  }
}
