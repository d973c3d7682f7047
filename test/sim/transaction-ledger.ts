/**
 * The reference for transactions in the simulation: a copy of every batch that a partition has committed, and the outcome of each record
 * according to the markers. It does not use the log's transaction state, and compaction does not affect it.
 *
 * Invariants, checked after every event:
 * - The last stable offset is at most the high watermark, and never decreases within a leader epoch.
 * - A replica that has exactly the committed batches has the same open transactions and last stable offset as the ledger.
 */
import type { Partition } from '../../broker/partitions/partition.ts'
import {
  isTransactionalBatch,
  readBaseOffset,
  readLastOffset,
  readLeaderEpoch,
  readProducerEpoch,
  readProducerId,
} from '../../protocol/records/batch-header.ts'
import { readPlainRecords, splitBatches } from '../../protocol/records/batch-reader.ts'
import { readMarker } from '../../protocol/records/control-batch.ts'
import type { SimCluster } from './cluster.ts'
import type { Life } from './node.ts'
import { Broken, must } from './oracles.ts'

export interface LedgerRecord {
  /** `topic-partition@offset`. */
  readonly place: string
  readonly topic: string
  readonly offset: number
  readonly key: string
  readonly value: string
  /** The producer id and epoch of the record's batch. */
  readonly producer: string
  outcome: 'open' | 'committed' | 'aborted'
  /** The offset of the marker, or the last offset of a plain batch. Infinite while the outcome is open. */
  decidedOffset: number
}

export class PartitionLedger {
  readonly topic: string
  readonly partition: number
  readonly records: LedgerRecord[] = []
  /** The committed batches, by base offset. */
  readonly batches: Map<number, Buffer> = new Map()
  /** The records of each open transaction, by producer id, oldest transaction first. */
  readonly open: Map<number, LedgerRecord[]> = new Map()
  /** The highest high watermark of the partition. */
  endOffset = 0
  /** The batches that leaders have appended and that are not committed yet, by leader epoch and offset. */
  readonly #appended = new Map<string, Buffer>()
  readonly #decided: (record: LedgerRecord) => void
  /** A summary of `open` for the checks that run after every event. */
  #openStarts: readonly TransactionStart[] = []

  constructor(topic: string, partition: number, decided: (record: LedgerRecord) => void) {
    this.topic = topic
    this.partition = partition
    this.#decided = decided
  }

  get stableOffset(): number {
    return this.#openStarts[0]?.firstOffset ?? this.endOffset
  }

  /** Whether these are the open transactions, in order. */
  hasExactlyOpen(transactions: Iterable<TransactionStart>): boolean {
    let count = 0
    for (const { producerId, firstOffset } of transactions) {
      const expected = this.#openStarts[count++]
      if (expected?.producerId !== producerId || expected.firstOffset !== firstOffset) return false
    }
    return count === this.#openStarts.length
  }

  /** Copies the batches that a leader has appended from `offset` on, and processes those below its high watermark. */
  follow({ log, highWatermark, name }: Partition, offset: number): void {
    const read = log.readCached(offset, Number.MAX_SAFE_INTEGER, log.logEndOffset)
    must(read !== undefined, () => `the ledger cannot read ${name}@${offset} from the tail cache`)
    for (const batch of read?.flatMap(splitBatches) ?? [])
      this.#appended.set(`${readLeaderEpoch(batch)}@${readBaseOffset(batch)}`, Buffer.from(batch))
    while (this.endOffset < highWatermark) {
      const key = `${log.leaderEpochs.at(this.endOffset).epoch}@${this.endOffset}`
      const batch = this.#appended.get(key)
      must(batch !== undefined, () => `${name} has committed a batch (${key}) that no leader has appended`)
      this.#appended.delete(key)
      this.#commit(batch as Buffer)
      this.#openStarts = Array.from(this.open, ([producerId, [first]]) => ({ producerId, firstOffset: first?.offset }))
    }
  }

  #commit(batch: Buffer): void {
    const producerId = readProducerId(batch)
    const marker = readMarker(batch)
    this.endOffset = readLastOffset(batch) + 1
    this.batches.set(readBaseOffset(batch), batch)
    if (marker !== undefined) {
      for (const record of this.open.get(producerId) ?? []) this.#decide(record, marker.committed)
      this.open.delete(producerId)
      return
    }
    const { topic, partition } = this
    const producer = `${producerId}/${readProducerEpoch(batch)}`
    const records = readPlainRecords(batch).map(({ offset, key, value }): LedgerRecord => {
      const undecided = { outcome: 'open', decidedOffset: Number.POSITIVE_INFINITY } as const
      return { place: `${topic}-${partition}@${offset}`, topic, offset, key: String(key), value: String(value), producer, ...undecided }
    })
    this.records.push(...records)
    if (isTransactionalBatch(batch)) this.open.set(producerId, [...(this.open.get(producerId) ?? []), ...records])
    else for (const record of records) this.#decide(record, true)
  }

  #decide(record: LedgerRecord, isCommitted: boolean): void {
    record.outcome = isCommitted ? 'committed' : 'aborted'
    record.decidedOffset = this.endOffset - 1
    this.#decided(record)
  }
}

interface TransactionStart {
  readonly producerId: number
  readonly firstOffset: number | undefined
}

/** A leader's offsets at its last check. */
interface LeaderProgress {
  readonly leaderEpoch: number
  readonly logEndOffset: number
  readonly stableOffset: number
}

export class TransactionLedger {
  readonly #cluster: SimCluster
  readonly #topics: ReadonlyMap<string, readonly PartitionLedger[]>
  readonly #leaders = new WeakMap<Partition, LeaderProgress>()
  /** The number of events that each node had received at its last check. */
  readonly #checked = new WeakMap<Life, number>()

  /** `partitionCounts` lists the topics, which must be empty. `decided` is called when the outcome of a record is committed. */
  constructor(cluster: SimCluster, partitionCounts: Readonly<Record<string, number>>, decided: (record: LedgerRecord) => void) {
    this.#cluster = cluster
    this.#topics = new Map(
      Object.entries(partitionCounts).map(([topic, length]) => [
        topic,
        Array.from({ length }, (_, partition) => new PartitionLedger(topic, partition, decided)),
      ]),
    )
    cluster.oracles.also(() => this.#check())
  }

  get partitions(): PartitionLedger[] {
    return [...this.#topics.values()].flat()
  }

  partitionOf(topic: string, partition: number): PartitionLedger | undefined {
    return this.#topics.get(topic)?.[partition]
  }

  #check(): void {
    for (const { life, nodeId } of this.#cluster.nodes) {
      if (life === undefined || !life.process.isAlive || this.#checked.get(life) === life.process.happenings) continue
      this.#checked.set(life, life.process.happenings)
      for (const partition of life.inside?.broker()?.partitions.open() ?? []) {
        const ledger = this.partitionOf(partition.topic, partition.partition)
        if (ledger === undefined || partition.isChanging || partition.isRetired) continue
        if (partition.isLeader) this.#checkLeader(nodeId, partition, ledger)
        if (partition.highWatermark === ledger.endOffset) checkReplica(nodeId, partition, ledger)
      }
    }
  }

  #checkLeader(nodeId: number, partition: Partition, ledger: PartitionLedger): void {
    const { leaderEpoch, stableOffset, highWatermark, log } = partition
    const last = this.#leaders.get(partition)
    const before = last?.leaderEpoch === leaderEpoch ? last : undefined
    const from = Math.min(before?.logEndOffset ?? log.epochEnd(leaderEpoch - 1).endOffset, log.logEndOffset)
    if (from < log.logEndOffset || highWatermark > ledger.endOffset) ledger.follow(partition, from)
    if (!(stableOffset <= highWatermark && stableOffset >= (before?.stableOffset ?? 0)))
      throw new Broken(
        `the last stable offset of ${partition.name} on node ${nodeId} moves from ${before?.stableOffset} to ${stableOffset} (high watermark ${highWatermark})`,
      )
    if (before?.logEndOffset !== log.logEndOffset || before.stableOffset !== stableOffset)
      this.#leaders.set(partition, { leaderEpoch, logEndOffset: log.logEndOffset, stableOffset })
  }
}

/** Checks a replica whose high watermark is the end of the ledger. */
function checkReplica(nodeId: number, partition: Partition, ledger: PartitionLedger): void {
  const { log, stableOffset } = partition
  if (stableOffset !== ledger.stableOffset)
    throw new Broken(
      `the last stable offset of ${partition.name} on node ${nodeId} is ${stableOffset}, but the markers give ${ledger.stableOffset}`,
    )
  const open = log.transactions?.open
  if (log.logEndOffset !== ledger.endOffset || (open?.size ?? 0) + ledger.open.size === 0) return
  if (open !== undefined && ledger.hasExactlyOpen(open.values())) return
  const actual = Array.from(open?.values() ?? [], ({ producerId, firstOffset }) => `${producerId}@${firstOffset}`).join()
  const expected = Array.from(ledger.open, ([producerId, [first]]) => `${producerId}@${first?.offset}`).join()
  throw new Broken(`${partition.name} on node ${nodeId} has the open transactions [${actual}], but the markers give [${expected}]`)
}
