/**
 * Detects compacted topics whose writers use different partitioners, so that a tombstone or an update can miss the key's earlier record.
 *
 * A misplaced key alone proves nothing: a Kafka client or an application may place every key consistently by its own rule, under which some
 * keys land in the expected partition by chance. A topic is *mixed* only if there is also evidence that the topic's partitioner is in use.
 *
 * There are two sources of evidence. Samples of produced batches reveal the kind of client, but are lost in a restart or a failover. The
 * start of the log is the same on every replica. A table with few keys proves no partitioner, but it shows a key in two partitions.
 */
import type { TopicMetadata } from '../../controller/metadata/image.ts'
import type { RecordView } from '../../protocol/records/batch-reader.ts'
import { readLastOffset } from '../../protocol/records/batch-header.ts'
import { partitionForKey } from '../../protocol/records/partitioner.ts'
import { scanBatch } from '../../protocol/records/record-scanner.ts'
import { isCompacted } from '../../protocol/settings/topic-config.ts'
import { neverReuse } from '../../protocol/bytes/message-pool.ts'
import type { Clock } from '../../runtime/runtime.ts'
import { Semaphore } from '../../runtime/semaphore.ts'
import { readLog } from './log-reads.ts'
import type { Partition } from './partition.ts'

/** Each partition samples this many batches per minute from each kind of client, and this many records of each. */
const SAMPLE_BATCHES = 8
const SAMPLE_RECORDS = 32
const SAMPLE_PERIOD_MS = 60_000

/** The limits of one scan of a log, and the time until a changed log is scanned again. It is shorter in proportion for a shorter scan. */
const SCAN_RECORDS = 2000
const SCAN_BYTES = 1024 * 1024
export const SCAN_PERIOD_MS = 600_000

/** The number of keys that a scan remembers, to compare them with those of the other partitions. */
const SCAN_KEYS = 64

/** The decompressed bytes after which no further record of a batch is inspected. */
const BATCH_BYTES = 1024 * 1024

/** How long a misplaced key in a produced batch counts as evidence. */
export const MISPLACED_MEMORY_MS = 3_600_000

/** A run of correctly placed keys proves that the partitioner is in use if the odds against a coincidence are at least this high. */
const RUN_ODDS_MIN = 2 ** 30

/** The partition count with which `partitionForKey` returns the hash itself. */
const HASH_RANGE = 2 ** 31

/** `former` means that the key would belong to the partition if the topic had fewer partitions, as it may have had before. */
type Placement = 'correct' | 'former' | 'wrong'

/** The evidence from one sequence of records. */
class Evidence {
  hasCorrectKey = false
  hasFormerKey = false
  hasWrongKey = false
  provesPartitioner = false
  /** The hashes of the distinct keys since the last one that was not placed correctly. */
  readonly #run = new Set<number>()

  add({ config, partitions }: TopicMetadata, partition: number, key: Buffer): Placement {
    const hash = partitionForKey(config.partitioner, key, HASH_RANGE)
    const placement = placementOf(hash, partition, partitions.length)
    this.hasCorrectKey ||= placement === 'correct'
    this.hasFormerKey ||= placement === 'former'
    this.hasWrongKey ||= placement === 'wrong'
    if (placement !== 'correct') this.#run.clear()
    else this.provesPartitioner ||= partitions.length ** this.#run.add(hash).size >= RUN_ODDS_MIN
    return placement
  }
}

/** The evidence from the batches that one kind of client has produced. */
class Samples extends Evidence {
  /** The monotonic time of the last misplaced key. */
  misplacedMs = Number.NEGATIVE_INFINITY
  #periodEndMs = Number.NEGATIVE_INFINITY
  #batchCount = 0

  admitsBatch(nowMs: number): boolean {
    if (nowMs >= this.#periodEndMs) [this.#periodEndMs, this.#batchCount] = [nowMs + SAMPLE_PERIOD_MS, 0]
    return this.#batchCount++ < SAMPLE_BATCHES
  }
}

/** The evidence from the start of a log. */
class Stored extends Evidence {
  /** The hashes of the first keys, and whether each is placed correctly. */
  readonly firstKeys = new Map<number, boolean>()
  /** The share of a scan's limits that was used. */
  cost = 1

  override add(topic: TopicMetadata, partition: number, key: Buffer): Placement {
    const placement = super.add(topic, partition, key)
    if (this.firstKeys.size < SCAN_KEYS) this.firstKeys.set(partitionForKey('murmur3', key, HASH_RANGE), placement === 'correct')
    return placement
  }
}

class PartitionEvidence {
  readonly kafka = new Samples()
  readonly native = new Samples()
  stored = new Stored()
  /** Identifies the state of the log and the topic at the last scan. */
  scannedVersion = ''
  nextScanMs = Number.NEGATIVE_INFINITY
}

export class KeyPlacement {
  readonly #clock: Clock
  readonly #evidence = new WeakMap<Partition, PartitionEvidence>()
  readonly #scans = new Semaphore(1)

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Inspects some keys of an appended batch in the background, unless the partition has used up its samples. */
  sample(topic: TopicMetadata | undefined, partition: Partition, batch: Buffer, isFromKafka: boolean): void {
    if (!isChecked(topic)) return
    const nowMs = this.#clock.monotonic()
    const samples = this.#evidenceOf(partition)[isFromKafka ? 'kafka' : 'native']
    if (!samples.admitsBatch(nowMs)) return
    // Kafka clients do not use murmur3, so stale metadata cannot explain their keys in such a topic.
    const mayBeStale = !isFromKafka || topic.config.partitioner === 'murmur2'
    const inspect = (key: Buffer): void => {
      const placement = samples.add(topic, partition.partition, key)
      if (placement === 'correct' || (placement === 'former' && mayBeStale)) return
      samples.misplacedMs = nowMs
      this.#scanIfDue(topic, partition)
    }
    // Decompression can outlast the request.
    neverReuse(batch.buffer)
    // The append has validated the batch, and a lost sample is harmless.
    forEachKey(batch, SAMPLE_RECORDS, inspect).catch(() => {})
  }

  /** Whether these partitions of a topic show that it is mixed. Also starts the scans that are due, which a later call takes into account. */
  isMixed(topic: TopicMetadata, partitions: readonly Partition[]): boolean {
    if (!isChecked(topic)) return false
    for (const partition of partitions) if (partition.isLeader) this.#scanIfDue(topic, partition)
    const all = partitions.map((partition) => this.#evidenceOf(partition))
    const isRecent = ({ misplacedMs }: Samples): boolean => this.#clock.monotonic() - misplacedMs < MISPLACED_MEMORY_MS
    const isKafkaMisplaced = all.some(({ kafka }) => isRecent(kafka))
    // tidemark's clients use the partitioner unless the application names partitions, so one of their keys is evidence enough.
    const hasNativeWriter = all.some(({ native }) => native.hasCorrectKey) && !all.some(({ native }) => native.hasWrongKey)
    if (isKafkaMisplaced && hasNativeWriter) return true
    const isMisplaced = isKafkaMisplaced || all.some(({ native, stored }) => isRecent(native) || stored.hasWrongKey)
    // Without growth, a `former` key is misplaced too. It counts only if it is split, because earlier versions did not record growth.
    if (!isMisplaced && (topic.hasGrown || !all.some(({ stored }) => stored.hasFormerKey))) return false
    // The writers that follow the partitioner may use only partitions that other nodes lead.
    for (const partition of partitions) this.#scanIfDue(topic, partition)
    if (isMisplaced && all.some(({ kafka, native, stored }) => [kafka, native, stored].some((one) => one.provesPartitioner))) return true
    return !topic.hasGrown && hasSplitKey(all.map(({ stored }) => stored))
  }

  #evidenceOf(partition: Partition): PartitionEvidence {
    const evidence = this.#evidence.get(partition) ?? new PartitionEvidence()
    this.#evidence.set(partition, evidence)
    return evidence
  }

  #scanIfDue(topic: TopicMetadata, partition: Partition): void {
    const evidence = this.#evidenceOf(partition)
    if (!partition.isWatermarkKnown || this.#clock.monotonic() < evidence.nextScanMs) return
    const { log, stableOffset } = partition
    const version = `${topic.partitions.length} ${log.logStartOffset} ${stableOffset} ${log.describe().sizeBytes}`
    if (stableOffset <= log.logStartOffset) evidence.stored = new Stored()
    else if (version !== evidence.scannedVersion) void this.#scan(topic, partition, evidence, version)
  }

  async #scan(topic: TopicMetadata, partition: Partition, evidence: PartitionEvidence, version: string): Promise<void> {
    evidence.nextScanMs = Number.POSITIVE_INFINITY
    let cost = 1
    await this.#scans.acquire()
    try {
      evidence.stored = await scanStart(topic, partition)
      evidence.scannedVersion = version
      cost = evidence.stored.cost
    } catch {
      // The log was closed or changed, or it is corrupt, which the log reports itself. The scan is repeated later.
    } finally {
      this.#scans.release()
      evidence.nextScanMs = this.#clock.monotonic() + cost * SCAN_PERIOD_MS
    }
  }
}

function isChecked(topic: TopicMetadata | undefined): topic is TopicMetadata {
  return topic !== undefined && topic.partitions.length > 1 && isCompacted(topic.config) && !topic.internal
}

/** Whether a key is in its own partition and in one other. A key in more partitions is per-partition state, as in a changelog. */
function hasSplitKey(scans: readonly Stored[]): boolean {
  const keys = scans.flatMap(({ firstKeys }) => [...firstKeys])
  const byKey = Map.groupBy(keys, ([hash]) => hash)
  return byKey.values().some((places) => places.length === 2 && places.some(([, isCorrect]) => isCorrect))
}

function placementOf(hash: number, partition: number, partitionCount: number): Placement {
  if (hash % partitionCount === partition) return 'correct'
  for (let count = partition + 1; count < partitionCount; count++) if (hash % count === partition) return 'former'
  return 'wrong'
}

async function scanStart(topic: TopicMetadata, partition: Partition): Promise<Stored> {
  const { log, stableOffset } = partition
  const evidence = new Stored()
  let [offset, recordCount, bytes] = [log.logStartOffset, 0, 0]
  while (offset < stableOffset && !partition.isRetired && !partition.isChanging) {
    const batches = await readLog(log, offset, stableOffset)
    if (batches.length === 0) break
    for (const batch of batches) {
      const read = await forEachKey(batch, SCAN_RECORDS - recordCount, (key) => evidence.add(topic, partition.partition, key))
      recordCount += read.recordCount
      bytes += Math.max(batch.length, read.bytes)
      if (recordCount >= SCAN_RECORDS || bytes >= SCAN_BYTES) return evidence
      offset = readLastOffset(batch) + 1
    }
  }
  evidence.cost = Math.max(recordCount / SCAN_RECORDS, bytes / SCAN_BYTES)
  return evidence
}

/** Calls `inspect` with the keys of the first records of a batch. Returns the number and the decoded size of those records. */
async function forEachKey(
  batch: Buffer,
  recordsMax: number,
  inspect: (key: Buffer) => unknown,
): Promise<{ readonly recordCount: number; readonly bytes: number }> {
  const read = { recordCount: 0, bytes: 0 }
  const accept = ({ key, value }: RecordView): void => {
    read.recordCount++
    read.bytes += (key?.length ?? 0) + (value?.length ?? 0)
    if (key !== null) inspect(key)
  }
  await scanBatch(batch, { select: () => (read.recordCount < recordsMax && read.bytes < BATCH_BYTES ? 'take' : 'stop'), accept })
  return read
}
