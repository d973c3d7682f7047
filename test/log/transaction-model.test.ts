/**
 * A leader's and a follower's log under random transactions and maintenance, compared with a walk over the markers
 * (`transaction-history.ts`). `TIDEMARK_TEST_RUNS` raises the number of seeds.
 */
import { deepStrictEqual } from 'node:assert'
import { describe, expect, it } from 'vitest'
import { stepFor } from '../../broker/partitions/replication/follower-rules.ts'
import type { DataDir } from '../../log/directory/data-dir.ts'
import type { PartitionLog } from '../../log/partition-log.ts'
import { verifyPartition } from '../../log/tools/verify.ts'
import { readBaseOffset } from '../../protocol/records/batch-header.ts'
import { splitBatches } from '../../protocol/records/batch-reader.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { isCompacted, type TopicConfig } from '../../protocol/settings/topic-config.ts'
import { MemoryFiles } from '../../testing/memory-files.ts'
import { type Chance, pick, pickWeighted, streamOf } from '../support/random.ts'
import { compact, compactedConfig } from './compaction-support.ts'
import { createWorld, JOURNALS, ManualTime, openDir, openOrders, PARTITION, type TestWorld, TOPIC_ID } from './support.ts'
import { firstUnstable, type HistoryBatch, nextStamp, visibleRecords } from './transaction-history.ts'
import { batchFrom, committedRecords, kafkaCommittedRecords, type ReadRecord, stableOffsetOf } from './transaction-support.ts'

const PRODUCERS = [0, 1, 2, 3]
const TOMBSTONES_MS = 2000

const turn = (): Promise<void> => new Promise((resolve) => setImmediate(resolve))

function ignore(code: string): (error: unknown) => void {
  return (error) => {
    if (!TidemarkError.is(error) || error.code !== code) throw error
  }
}

class Replica {
  world: TestWorld
  dir!: DataDir
  log!: PartitionLog
  readonly #config: TopicConfig
  readonly #chance: Chance

  constructor(config: TopicConfig, time: ManualTime, chance: Chance) {
    this.#config = config
    this.#chance = chance
    this.world = createWorld(new MemoryFiles(), time)
  }

  async open(): Promise<void> {
    this.dir = await openDir(this.world, {
      openFilesMax: 4,
      journal: pick(this.#chance, JOURNALS),
      tailCacheBytes: pick(this.#chance, [0, 3000, 1 << 20]),
    })
    this.log = await openOrders(this.dir, this.#config)
  }

  /** Restarts after a clean shutdown, without the files whose names match `lost`. */
  async reopen(lost?: RegExp): Promise<void> {
    await this.dir.close()
    const { files } = this.world
    for (const name of await files.list(PARTITION)) if (lost?.test(name) === true) await files.remove(`${PARTITION}/${name}`)
    await this.open()
  }

  async crash(): Promise<void> {
    const { files, time } = this.world
    this.world = createWorld(this.#chance() < 0.3 ? files.kill() : files.crash(() => this.#chance() < 0.5), time)
    await this.open()
  }

  async reset(offset: number): Promise<void> {
    this.log = await this.dir.resetLog({ topic: 'orders', topicId: TOPIC_ID, partition: 0, config: this.#config }, offset)
  }

  async truncate(offset: number): Promise<void> {
    const { log, failure } = await this.dir.truncateLog(this.log, offset)
    if (failure !== undefined) throw failure
    this.log = log
  }
}

class Rig {
  leader: Replica
  follower: Replica
  readonly chance: Chance
  /** The rare situations that have occurred. */
  readonly reached: Set<string>
  readonly #time = new ManualTime()
  #history: HistoryBatch[] = []
  #highWatermark = 0
  #leaderEpoch = 0
  /** Compaction may have removed records below this offset. */
  #touchedBelow = 0
  #valueCount = 0

  constructor(seed: number, config: TopicConfig, reached: Set<string>) {
    this.chance = streamOf(seed, 'transactions')
    this.reached = reached
    this.leader = new Replica(config, this.#time, this.chance)
    this.follower = new Replica(config, this.#time, this.chance)
  }

  get any(): Replica {
    return this.chance() < 0.5 ? this.leader : this.follower
  }

  below(limit: number): number {
    return Math.floor(this.chance() * limit)
  }

  /** Appends a batch to the producer's transaction, or a plain batch if `producerId` is -1. */
  append(producerId: number, count: number = 1 + this.below(3)): void {
    const { log } = this.leader
    const baseOffset = log.logEndOffset
    const records = Array.from({ length: count }, (_, at) => ({
      offset: baseOffset + at,
      key: `k${this.below(8)}`,
      value: this.chance() < 0.2 ? null : `${this.#valueCount++}${'x'.repeat(this.below(60))}`,
    }))
    const stamp = producerId < 0 ? undefined : nextStamp(this.#history, producerId)
    const keyed = records.map(({ key, value }) => [key, value] as const)
    log.append(batchFrom(stamp, keyed, this.#time.nowMs), { leaderEpoch: this.#leaderEpoch })
    const kind = stamp === undefined ? 'plain' : 'records'
    this.#history.push({ kind, producerId, epoch: stamp?.epoch ?? 0, baseOffset, endOffset: log.logEndOffset, records })
  }

  /** Appends a marker, whether or not the producer has an open transaction. */
  end(producerId: number, committed: boolean): void {
    const { log } = this.leader
    const baseOffset = log.logEndOffset
    const epoch = nextStamp(this.#history, producerId).epoch + this.below(2)
    log.appendMarker({ producerId, epoch, number: 0, committed }, this.#leaderEpoch)
    this.#history.push({ kind: committed ? 'commit' : 'abort', producerId, epoch, baseOffset, endOffset: baseOffset + 1, records: [] })
  }

  write(): void {
    const kind = this.chance()
    if (kind < 0.6) this.append(kind < 0.1 ? -1 : pick(this.chance, PRODUCERS))
    else this.end(pick(this.chance, PRODUCERS), kind < 0.8)
  }

  /** Aborts enough transactions to fill a file of the aborted index. */
  async abortMany(): Promise<void> {
    for (let count = 0; count < 1100; count++) {
      this.append(100 + (count % 5), 1)
      this.end(100 + (count % 5), count % 50 === 0)
    }
    await this.leader.log.flush()
    await this.leader.log.checkpoint()
  }

  /** Advances the high watermark, usually to the log end. */
  async commit(): Promise<void> {
    await this.leader.log.flush()
    const batch = this.#history.at(-1 - (this.chance() < 0.6 ? 0 : this.below(8)))
    this.#highWatermark = Math.max(this.#highWatermark, batch?.endOffset ?? 0)
  }

  async fillDisk(): Promise<void> {
    const { world, log } = this.leader
    await log.flush()
    world.files.capacityBytes = world.files.usedBytes + this.below(600)
    for (let count = 0; count < 10; count++) this.write()
    await log.flush().catch(ignore('DISK_FULL'))
    await log.flush()
    if (this.#history.some(({ kind, baseOffset }) => kind === 'abort' && baseOffset >= log.logEndOffset))
      this.reached.add('marker rolled back')
    this.#cutHistory()
    world.files.capacityBytes = Number.MAX_SAFE_INTEGER
    this.#time.nowMs += 1001
    while (this.leader.dir.health.isFull) {
      // Every write attempt starts a free space check.
      await Promise.try(() => this.leader.dir.health.checkWritable()).catch(ignore('DISK_FULL'))
      await turn()
    }
  }

  async crash(replica: Replica): Promise<void> {
    await replica.crash()
    this.#cutHistory()
  }

  async roll(): Promise<void> {
    this.#time.nowMs += 1001
    for (const { log } of [this.leader, this.follower]) await log.flush().then(() => log.expireAndRoll())
  }

  async deleteRecords(): Promise<void> {
    await this.leader.log.deleteRecordsBefore(this.below(this.chance() * this.#highWatermark))
  }

  async applyRetention(): Promise<void> {
    await this.leader.log.applyRetention(this.#highWatermark)
  }

  /** Compacts in one or many passes, while consumers read or until the log is closed. */
  async compact(replica: Replica): Promise<void> {
    const { log, world } = replica
    await log.flush()
    this.#touchedBelow = Math.max(this.#touchedBelow, firstUnstable(this.#history, this.#highWatermark, log.logStartOffset))
    const replicatedBelow = Math.min(this.leader.log.flushedOffset, this.follower.log.flushedOffset)
    const memoryBytes = 30 * (this.#history.length > 1000 ? 100 : pick(this.chance, [2, 3, 7, 100]))
    const running = compact(log, world, { highWatermark: this.#highWatermarkOf(replica), replicatedBelow, memoryBytes })
    const done = running.then(({ passCount }) => passCount > 1 && this.reached.add('several passes'), ignore('CANCELLED'))
    if (this.chance() < 0.7) await Promise.all([done.then(() => log.checkpoint()), this.#checkReads(replica)])
    else {
      for (let turns = this.below(4); turns > 0; turns--) await turn()
      await Promise.all([done, replica.reopen(this.chance() < 0.5 ? /snapshot/ : undefined)])
    }
  }

  /** Applies one fetch response to the follower. */
  async fetch(): Promise<void> {
    const [{ log: leader }, { log }] = [this.leader, this.follower]
    const { logStartOffset } = leader
    if (log.logEndOffset < logStartOffset) return this.follower.reset(logStartOffset)
    const batches = await leader.read(log.logEndOffset, pick(this.chance, [1, 300, 1 << 20]), leader.flushedOffset)
    const { sparseBelow } = leader.compactor
    const unused = { topicId: TOPIC_ID, partition: 0, highWatermark: 0, replicatedBelow: 0, lateAppendMs: 0 }
    const step = stepFor(log, log.logEndOffset, { ...unused, error: undefined, diverging: undefined, batches, logStartOffset, sparseBelow })
    if (step.kind === 'reset') {
      this.reached.add('gap with an open transaction')
      return this.follower.reset(step.offset)
    }
    if (step.kind === 'start-with') {
      await this.follower.reset(readBaseOffset(step.batch))
      return this.follower.log.appendAsFollower(Buffer.from(step.batch), this.#leaderEpoch)
    }
    if (step.kind === 'append')
      for (const batch of step.batches.flatMap(splitBatches)) log.appendAsFollower(Buffer.from(batch), this.#leaderEpoch, sparseBelow)
    if (logStartOffset > log.logStartOffset && logStartOffset <= log.flushedOffset) await log.deleteRecordsBefore(logStartOffset)
  }

  /** Lets the follower fetch the committed records and take over. The old leader truncates the rest. */
  async failOver(): Promise<void> {
    while (this.follower.log.logEndOffset < this.#highWatermark) await this.fetch()
    ;[this.leader, this.follower] = [this.follower, this.leader]
    this.#leaderEpoch++
    await this.leader.log.flush()
    await this.follower.truncate(this.leader.log.logEndOffset)
    this.#cutHistory()
  }

  /** Ends all transactions and commits them on both replicas. */
  async settle(): Promise<void> {
    for (const producerId of PRODUCERS) this.end(producerId, this.chance() < 0.5)
    await this.leader.log.flush()
    this.#highWatermark = this.leader.log.logEndOffset
    while (this.follower.log.logEndOffset < this.#highWatermark) await this.fetch()
  }

  async check(): Promise<void> {
    for (const replica of [this.leader, this.follower]) {
      const { log } = replica
      const highWatermark = this.#highWatermarkOf(replica)
      log.transactions?.committedBelow(highWatermark)
      const stableOffset = stableOffsetOf(log, highWatermark)
      // A replica may not know the deleted part of a transaction, and a follower may have copied its outcome from a compacted log.
      const lowest = Math.max(log.logStartOffset, firstUnstable(this.#history, highWatermark))
      const highest = Math.max(log.logStartOffset, firstUnstable(this.#history, this.#highWatermark, log.logStartOffset))
      if (stableOffset < lowest || stableOffset > highest)
        throw new Error(`stable offset ${stableOffset} is not in [${lowest}, ${highest}]`)
      if ((log.transactions?.aborted.files.length ?? 0) > 0) this.reached.add('aborted file')
      await this.#checkReads(replica)
    }
  }

  async close(): Promise<void> {
    for (const { dir, world } of [this.leader, this.follower]) {
      await dir.close()
      expect((await verifyPartition(world.files, PARTITION)).findings.filter(({ severity }) => severity === 'damage')).toEqual([])
    }
  }

  async #checkReads(replica: Replica): Promise<void> {
    const { log } = replica
    await log.flush(this.#highWatermarkOf(replica))
    const endOffset = stableOffsetOf(log, this.#highWatermarkOf(replica))
    for (const read of [committedRecords, kafkaCommittedRecords]) {
      const from = log.logStartOffset + (this.chance() < 0.5 ? 0 : this.below(endOffset - log.logStartOffset))
      const maxBytes = pick(this.chance, this.#history.length > 1000 ? [20_000, 1 << 20] : [1, 400, 1 << 20])
      this.#checkRecords(await read(log, { from, endOffset, maxBytes }), from, endOffset)
    }
  }

  #checkRecords(found: readonly ReadRecord[], from: number, endOffset: number): void {
    const visible = visibleRecords(this.#history)
    const present = new Set(found.map(({ offset }) => offset))
    const newest = new Map(visible.filter(({ offset }) => offset < this.#touchedBelow).map((record) => [record.key, record]))
    const mayBeRemoved = ({ offset, key, value }: ReadRecord): boolean =>
      offset < this.#touchedBelow && (value === null || newest.get(key)?.offset !== offset)
    const inRange = visible.filter(({ offset }) => offset >= from && offset < endOffset)
    deepStrictEqual(
      found,
      inRange.filter((record) => present.has(record.offset) || !mayBeRemoved(record)),
    )
    for (const { offset, key, value } of newest.values())
      if (value === null && offset < endOffset && !present.has(offset) && found.some((other) => other.key === key && other.offset < offset))
        throw new Error(`${key} has reappeared after its deletion at offset ${offset}`)
  }

  #highWatermarkOf({ log }: Replica): number {
    return Math.max(log.logStartOffset, Math.min(this.#highWatermark, log.logEndOffset))
  }

  #cutHistory(): void {
    this.#history = this.#history.filter(({ baseOffset }) => baseOffset < this.leader.log.logEndOffset)
  }
}

interface Step {
  readonly weight: number
  readonly take: (rig: Rig) => unknown
}

const STEPS: readonly Step[] = [
  { weight: 8, take: (rig) => rig.commit() },
  { weight: 5, take: (rig) => rig.fetch() },
  { weight: 3, take: (rig) => rig.roll() },
  { weight: 2, take: turn },
  { weight: 1, take: (rig) => rig.any.log.checkpoint() },
  { weight: 1, take: (rig) => rig.fillDisk() },
  { weight: 1, take: (rig) => rig.crash(rig.any) },
  { weight: 2, take: (rig) => rig.any.reopen(pick(rig.chance, [undefined, /snapshot/, /aborted/])) },
  { weight: 1, take: (rig) => rig.failOver() },
  { weight: 0.5, take: (rig) => rig.deleteRecords() },
  { weight: 0.5, take: (rig) => rig.applyRetention() },
]

const COMPACTING: readonly Step[] = [...STEPS, { weight: 5, take: (rig) => rig.compact(rig.chance() < 0.7 ? rig.leader : rig.follower) }]

async function run(seed: number, config: TopicConfig, hasManyAborts: boolean, reached: Set<string>): Promise<void> {
  const rig = new Rig(seed, config, reached)
  await rig.leader.open()
  await rig.follower.open()
  for (let step = 0; step < (hasManyAborts ? 40 : 80); step++) {
    if (hasManyAborts && step % 20 === 3) await rig.abortMany()
    for (let writes = rig.below(5); writes > 0; writes--) rig.write()
    await pickWeighted(rig.chance, isCompacted(config) ? COMPACTING : STEPS).take(rig)
    if (rig.chance() < (hasManyAborts ? 0.2 : 0.5)) await rig.check()
  }
  await rig.settle()
  await rig.check()
  await rig.close()
}

const RUNS = Number(process.env.TIDEMARK_TEST_RUNS ?? 12)

const RETAINED = compactedConfig({ cleanupPolicy: 'delete', segmentBytes: 1500, retentionBytes: 6000 })
const COMPACTED = compactedConfig({ segmentBytes: 1500, deleteRetentionMs: TOMBSTONES_MS })
const LARGE = { segmentBytes: 60_000, retentionBytes: 300_000 }

describe('read-committed consumers of a leader and a follower get exactly the committed records', () => {
  it.each([
    ['with retention', RETAINED, 1 / 2, ['marker rolled back']],
    ['with compaction', COMPACTED, 1, ['marker rolled back', 'several passes', 'gap with an open transaction']],
    ['with retention and thousands of aborts', { ...RETAINED, ...LARGE }, 1 / 12, ['aborted file']],
    ['with compaction and thousands of aborts', { ...COMPACTED, ...LARGE }, 1 / 12, ['aborted file']],
  ])('%s', { timeout: 60_000 + RUNS * 1000 }, async (_title, config, share, situations) => {
    const reached = new Set<string>()
    for (let seed = 1; seed <= Math.ceil(RUNS * share); seed++) {
      await run(seed, config, situations.includes('aborted file'), reached).catch((error: unknown) => {
        throw new Error(`seed ${seed}: ${String(error)}`, { cause: error })
      })
    }
    expect([...reached]).toEqual(expect.arrayContaining(situations))
  })
})
