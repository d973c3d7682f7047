/** Reads a restore point: its metadata, and each partition as it was at that instant. */
import type { MetadataImage } from '../../../controller/metadata/image.ts'
import { readRecords } from '../../../protocol/records/batch-reader.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { type Manifest, type PointPartition, RestorePoint } from '../../../protocol/gen/tidemark/v1/archive_records.ts'
import { TRANSACTION_STATE_TOPIC } from '../../../protocol/naming/internal-topics.ts'
import { Lazy } from '../../../runtime/lazy.ts'
import { resolveInquiry } from '../../transactions/decisions.ts'
import type { ProducerEpoch } from '../../transactions/markers.ts'
import type { PartitionParticipant } from '../../transactions/participants.ts'
import { decodeRecord, type TransactionalProducer } from '../../transactions/producer-records.ts'
import { shardOfProducer } from '../../transactions/transactional-ids.ts'
import { type ArchivedTopic, archivedImage, type Catalog, knownTopics } from '../catalog.ts'
import { corruptObject, type DocumentStore, readDocument } from '../documents.ts'
import { epochOfManifest, type PointName, partitionFolder, pointKey, pointManifestFolder } from '../layout.ts'
import { ManifestIndex } from '../manifest-index.ts'
import { readManifest } from '../read-manifest.ts'
import type { Stores } from '../stores.ts'

/** A partition at a point. The manifest can have records after `endOffset`, and open transactions from `stableOffset` on. */
export interface PartitionAtPoint extends Pick<PointPartition, 'stableOffset' | 'endOffset'> {
  readonly manifest: Manifest
}

/** Rejects with `ARCHIVE_CORRUPT` if the point is missing or invalid. */
export async function readPoint(store: DocumentStore, key: string, signal: AbortSignal): Promise<RestorePoint> {
  const point = await readDocument(store, key, RestorePoint, signal)
  const isValid = ({ manifest, stableOffset, endOffset }: PointPartition): boolean =>
    stableOffset <= endOffset && (manifest === '' ? endOffset === 0 : epochOfManifest(manifest) !== undefined)
  if (point.metadata === undefined || !point.partitions.every(isValid)) throw corruptObject(store, key, 'is incomplete or inconsistent')
  return point
}

export class PointSource {
  readonly name: PointName
  readonly image: MetadataImage
  readonly #catalog: Catalog
  readonly #stores: Stores
  readonly #signal: AbortSignal
  /** By topic id and partition number. */
  readonly #partitions: ReadonlyMap<string, PointPartition>
  /** For each partition of `__transaction_state`: the producers whose transaction was decided but not complete, by its producer id. */
  readonly #decided = new Map<number, Lazy<ReadonlyMap<number, TransactionalProducer>>>()

  private constructor(catalog: Catalog, stores: Stores, name: PointName, point: RestorePoint, signal: AbortSignal) {
    this.name = name
    this.image = archivedImage(catalog.clusterId, point.metadata)
    this.#catalog = catalog
    this.#stores = stores
    this.#signal = signal
    this.#partitions = new Map(point.partitions.map((one) => [`${one.topicId} ${one.partition}`, one]))
  }

  static async open(catalog: Catalog, stores: Stores, name: PointName, signal: AbortSignal): Promise<PointSource> {
    return new PointSource(catalog, stores, name, await readPoint(catalog.store, pointKey(catalog.clusterId, name), signal), signal)
  }

  topics(): ArchivedTopic[] {
    return knownTopics(this.image)
  }

  /** The high watermark at the point. Undefined if the point does not include the partition. */
  endOffsetOf(topicId: string, partition: number): number | undefined {
    return this.#partitions.get(`${topicId} ${partition}`)?.endOffset
  }

  /** Undefined if the partition had no records, did not exist, or was left out of the archive. */
  async partition(topicId: string, partition: number): Promise<PartitionAtPoint | undefined> {
    const { store, clusterId } = this.#catalog
    const entry = this.#partitions.get(`${topicId} ${partition}`)
    if (entry === undefined || entry.manifest === '') return undefined
    const key = pointManifestFolder(partitionFolder(clusterId, topicId, partition)) + entry.manifest
    return { ...entry, manifest: await readManifest(store, key, this.#signal) }
  }

  /** Yields the batches of a partition at the point, except the chunks whose records are all older than `fromMs`. */
  async *batches(topicId: string, partition: number, fromMs = 0): AsyncGenerator<Buffer> {
    const found = await this.partition(topicId, partition)
    if (found === undefined) return
    const manifest = this.#stores.locate(found.manifest, this.#catalog.store.url)
    yield* new ManifestIndex(manifest, this.#stores).batches(manifest.startOffset, found.endOffset, (span) => span.maxTimestamp >= fromMs)
  }

  /** Whether the coordinator had decided to commit a transaction that was still open in the partition. */
  async wasCommitted(transaction: ProducerEpoch, participant: PartitionParticipant): Promise<boolean> {
    const topic = this.image.topics.get(TRANSACTION_STATE_TOPIC)
    if (topic === undefined) return false
    const shard = shardOfProducer(transaction.producerId, topic.partitions.length)
    const decided = this.#decided.get(shard) ?? new Lazy(() => this.#readDecided(topic.topicId, shard))
    this.#decided.set(shard, decided)
    const producer = (await decided.load()).get(transaction.producerId)
    return resolveInquiry(producer, { ...transaction, participant, ageMs: 0, abandoned: false }).marker?.committed === true
  }

  async #readDecided(topicId: string, partition: number): Promise<Map<number, TransactionalProducer>> {
    const ending = new Map<string, TransactionalProducer>()
    for await (const batch of this.batches(topicId, partition)) {
      for (const record of await readRecords(batch)) {
        const { id, value } = decodeRecord(record.key, record.value)
        if (value?.state === 'ending') ending.set(id, value)
        else ending.delete(id)
      }
    }
    return new Map(ending.values().map((producer) => [producer.outcome?.marker.producerId ?? producer.producerId, producer]))
  }
}

export function timeText(ms: number): string {
  return new Date(ms).toISOString()
}

/** The refusal of a time for which there is no restore point. */
export function outsidePoints(subject: string, untilMs: number, points: readonly PointName[]): TidemarkError {
  const [first, last] = [points[0], points.at(-1)]
  const range =
    first && last ? `the restore points are from ${timeText(first.timeMs)} to ${timeText(last.timeMs)}` : 'no restore point includes it'
  return new TidemarkError('NOT_IN_ARCHIVE', `cannot restore ${subject} as of ${timeText(untilMs)}: ${range}`, { outcome: 'failed' })
}
