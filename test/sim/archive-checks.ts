/**
 * The invariants of the archive, checked after every event that changes the store, the metadata or a replica.
 *
 * - A replica deletes only records that are archived or below the committed log start offset.
 * - The committed manifest and the newest one, which a restore would use, list only existing objects and have no gap. The newest one
 *   includes all records that the metadata reports as archived.
 * - For the topics of the ledger, a manifest has exactly the committed batches and the outcomes of their transactions. For a compacted
 *   topic, replaying it gives the same value for each key as replaying the ledger.
 * - The same holds for the manifests of a restore point, at the point's offsets. `point-checks.ts` has the other invariants of points.
 * - The log start offset of the current leader never decreases, not even in a failover.
 */
import { chunkBytes, chunksOf, decodeChunk } from '../../broker/archive/chunks.ts'
import { manifestFolder, numberOfManifest, parsePointKey, partitionFolder } from '../../broker/archive/layout.ts'
import type { Partition } from '../../broker/partitions/partition.ts'
import { archivedBelow, EMPTY_ARCHIVE } from '../../controller/metadata/archives.ts'
import { EMPTY_IMAGE, type MetadataImage, type TopicMetadata } from '../../controller/metadata/image.ts'
import { topicById } from '../../controller/metadata/lookup.ts'
import { withoutAborted } from '../../log/transactions/committed-reads.ts'
import { readBaseOffset } from '../../protocol/records/batch-header.ts'
import { readPlainRecords, splitBatches } from '../../protocol/records/batch-reader.ts'
import { type Extent, Manifest, ManifestPage, type PointPartition } from '../../protocol/gen/tidemark/v1/archive_records.ts'
import { isCompacted } from '../../protocol/settings/topic-config.ts'
import type { SimCluster } from './cluster.ts'
import type { Life } from './node.ts'
import { Broken, must } from './oracles.ts'
import { HEAL_MS } from './recovery-checks.ts'
import { HEADER_BYTES, PointChecks } from './point-checks.ts'
import type { LedgerRecord, PartitionLedger, TransactionLedger } from './transaction-ledger.ts'

/** The text of a tombstone's value in the ledger. */
const TOMBSTONE = String(null)

type PlainRecord = Pick<LedgerRecord, 'offset' | 'key' | 'value'>

interface VerifiedManifest {
  /** The objects that the manifest needs, including itself. */
  readonly keys: readonly string[]
  readonly endOffset: number
}

/** What the metadata requires of a replica's log. */
interface ReplicaBounds {
  readonly folder: string
  readonly leaderEpoch: number | undefined
  readonly startOffset: number
  readonly archivedOffset: number
  /** The replica may delete its local records below this offset. */
  readonly deletableOffset: number
}

export class ArchiveChecks {
  readonly points: PointChecks
  readonly #cluster: SimCluster
  readonly #ledger: TransactionLedger | undefined
  #image: MetadataImage = EMPTY_IMAGE
  /** Derived from `#image`. It is cached because every replica is checked after every event. */
  readonly #bounds = new Map<Partition, ReplicaBounds>()
  /** The number of events that each node had received at its last check. */
  readonly #checked = new WeakMap<Life, number>()
  /** The highest log start offset of any leader, by partition folder. */
  readonly #starts = new Map<string, number>()
  /** By key. */
  readonly #manifests = new Map<string, VerifiedManifest>()
  /** The read-committed records of each verified object, by key. */
  readonly #records = new Map<string, readonly PlainRecord[]>()

  constructor(cluster: SimCluster, ledger: TransactionLedger | undefined) {
    this.#cluster = cluster
    this.#ledger = ledger
    cluster.oracles.also(() => this.#check())
    this.points = new PointChecks(cluster, (key, cut) => this.#verify(key, topicById(cluster.image, cut.topicId), cut.partition, cut).keys)
    cluster.bucket.onRequest = (request) => {
      const { host, method, key } = request
      cluster.trace.mix(`${host} ${method} ${key}`)
      cluster.oracles.attempt(() => this.points.changed(request))
      const [, kind, topicId = '', partition] = key.split('/')
      if (kind !== 'topics' || method === 'get' || method === 'list') return
      const topic = topicById(this.#image, topicId)
      if (topic !== undefined) cluster.oracles.attempt(() => this.#checkStore(topic, Number(partition)))
    }
  }

  folderOf(topic: string, partition = 0): string {
    const { clusterId, topics } = this.#cluster.image
    return partitionFolder(clusterId, topics.get(topic)?.topicId ?? '', partition)
  }

  /** The highest log start offset that the partition has had. */
  startOf(topic: string, partition = 0): number {
    const committed = this.#image.topics.get(topic)?.archives?.get(partition)?.startOffset ?? 0
    return Math.max(committed, this.#starts.get(this.folderOf(topic, partition)) ?? 0)
  }

  /** The partition's committed manifest. */
  manifestOf(topic: string, partition = 0): Manifest {
    const name = this.#cluster.image.topics.get(topic)?.archives?.get(partition)?.manifest
    return Manifest.decode(this.#content(manifestFolder(this.folderOf(topic, partition)) + name).subarray(HEADER_BYTES))
  }

  /** Whether all records of the topic are committed and archived. */
  isArchived(topic: string): boolean {
    const cluster = this.#cluster
    const { partitions = [], archives } = cluster.image.topics.get(topic) ?? {}
    return partitions.every((_, partition) => {
      const leader = cluster.leaderOf(topic, partition)
      const replica = leader && cluster.partitionOf(leader, topic, partition)
      const state = archives?.get(partition)
      return replica?.isLeader === true && replica.log.logEndOffset === (state === undefined ? 0 : archivedBelow(state))
    })
  }

  /** The objects of partitions that neither a committed manifest nor a restore point needs, including those of deleted topics if `withDeleted` is true. */
  garbage(withDeleted = true): string[] {
    const image = this.#image
    const points = this.points.all
    return this.#cluster.bucket.keysIn(`${image.clusterId}/topics/`).filter((key) => {
      if (points.some(({ needs }) => needs.has(key))) return false
      const [, , topicId = '', partition] = key.split('/')
      const topic = topicById(image, topicId)
      if (topic === undefined) return withDeleted
      const folder = manifestFolder(partitionFolder(image.clusterId, topicId, Number(partition)))
      return this.#manifests.get(folder + topic.archives?.get(Number(partition))?.manifest)?.keys.includes(key) !== true
    })
  }

  /**
   * Checks that the topics get archived completely and get a restore point, and that the older points and the objects which are then
   * unlisted get deleted. A clock that was ahead delays the expiry of points and deleted topics by as much.
   */
  async checkFinal(topics: readonly string[], hasClockSkew = false): Promise<void> {
    const cluster = this.#cluster
    const { bucket, time } = cluster
    await cluster.advance(Math.max(0, bucket.settledAtMs - time.nowMs))
    await this.#until('not archived', () => topics.filter((topic) => !this.isArchived(topic)))
    await this.#until('not in a restore point', () => topics.filter((topic) => !this.#isInPoint(topic)))
    // Internal topics may still be written, so later points and garbage do not count.
    const older = hasClockSkew ? [] : this.points.all.slice(0, -1).map(({ key }) => key)
    await this.#until('expired points remain', () => older.filter((key) => bucket.objects.has(key)))
    const garbage = new Set(this.garbage(!hasClockSkew))
    const spared = hasClockSkew ? this.#foldersOfUnfinishedPoints([...garbage]) : []
    const isDue = (key: string): boolean => garbage.has(key) && !spared.some((folder) => key.startsWith(folder))
    await this.#until('unlisted objects remain', () => this.garbage().filter(isDue))
  }

  /** The partitions with a point manifest whose number is in the future. The sweep must assume that its point may still finish. */
  #foldersOfUnfinishedPoints(keys: readonly string[]): string[] {
    const { time, activeController } = this.#cluster
    // Points are numbered in cluster time, which is behind if most clocks are.
    const nowMs = Math.min(time.now(), activeController?.life?.inside?.broker()?.time.now() ?? time.now())
    const newest = Math.max(nowMs, parsePointKey(this.points.all.at(-1)?.key ?? '')?.number ?? 0)
    return keys.filter((key) => key.includes('/points/') && numberOfManifest(key) > newest).map((key) => key.replace(/points\/[^/]+$/, ''))
  }

  #isInPoint(topic: string): boolean {
    const { partitions = [], archives } = this.#cluster.image.topics.get(topic) ?? {}
    const point = this.points.all.at(-1)
    return partitions.every(
      (_, partition) => point?.offsetOf(topic, partition) === archivedBelow(archives?.get(partition) ?? EMPTY_ARCHIVE),
    )
  }

  async #until(problem: string, remaining: () => readonly string[]): Promise<void> {
    const cluster = this.#cluster
    const untilMs = cluster.time.nowMs + HEAL_MS * cluster.pace
    while (remaining().length > 0) {
      if (cluster.time.nowMs > untilMs) throw new Broken(`${problem}: ${remaining().join(', ')}`)
      await cluster.advance(100)
    }
  }

  #check(): void {
    const cluster = this.#cluster
    for (const node of cluster.nodes) {
      const { life } = node
      if (life === undefined || !life.process.isAlive || this.#checked.get(life) === life.process.happenings) continue
      this.#checked.set(life, life.process.happenings)
      const { image } = cluster
      if (image.version > this.#image.version) this.#checkImage(image)
      for (const partition of life.inside?.broker()?.partitions.open() ?? []) this.#checkReplica(node.nodeId, partition)
    }
  }

  #checkImage(image: MetadataImage): void {
    const before = this.#image
    this.#image = image
    this.#bounds.clear()
    for (const topic of image.topics.values())
      for (const [partition, state] of topic.archives ?? [])
        if (state !== before.topics.get(topic.name)?.archives?.get(partition)) this.#checkStore(topic, partition)
  }

  #checkReplica(nodeId: number, replica: Partition): void {
    const bounds = this.#boundsOf(replica)
    if (bounds === undefined || replica.isChanging || replica.isRetired) return
    const { log } = replica
    if (log.logStartOffset > bounds.deletableOffset)
      throw new Broken(
        `node ${nodeId} has deleted ${replica.name} below offset ${log.logStartOffset}, but the controller allows only ${bounds.deletableOffset}`,
      )
    if (!replica.isLeader || replica.leaderEpoch !== bounds.leaderEpoch) return
    if (log.logEndOffset < bounds.archivedOffset)
      throw new Broken(`node ${nodeId} leads ${replica.name} with a log that ends at ${log.logEndOffset}, before the end of the archive`)
    const start = replica.records.logStartOffset
    if (start === 0 && bounds.startOffset === 0) return
    const before = this.#starts.get(bounds.folder) ?? 0
    if (start < before) throw new Broken(`the log start offset of ${replica.name} goes back from ${before} to ${start} on node ${nodeId}`)
    if (start > before) this.#starts.set(bounds.folder, start)
  }

  /** Returns undefined if the replica's topic was deleted. */
  #boundsOf(replica: Partition): ReplicaBounds | undefined {
    const cached = this.#bounds.get(replica)
    if (cached !== undefined) return cached
    const { partition, topicId } = replica
    const topic = this.#image.topics.get(replica.topic)
    if (topic?.topicId !== topicId) return undefined
    const state = topic.archives?.get(partition)
    const startOffset = state?.startOffset ?? 0
    const archivedOffset = state === undefined ? 0 : archivedBelow(state)
    const bounds = {
      folder: partitionFolder(this.#image.clusterId, topicId, partition),
      leaderEpoch: topic.partitions[partition]?.leaderEpoch,
      startOffset,
      archivedOffset,
      deletableOffset: Math.min(Math.max(startOffset, state?.localStartOffset ?? 0), archivedOffset),
    }
    this.#bounds.set(replica, bounds)
    return bounds
  }

  #checkStore(topic: TopicMetadata, partition: number): void {
    const folder = manifestFolder(partitionFolder(this.#image.clusterId, topic.topicId, partition))
    const state = topic.archives?.get(partition)
    const newest = this.#cluster.bucket.keysIn(folder).at(-1)
    if (state !== undefined && state.manifest !== '') this.#checkManifest('committed', folder + state.manifest, topic, partition)
    if (newest === undefined) return
    const endOffset = this.#checkManifest('newest', newest, topic, partition)
    must(endOffset >= (state?.endOffset ?? 0), `the newest manifest ${newest} ends at ${endOffset}, but ${state?.endOffset} is committed`)
  }

  /** Returns the end offset of the manifest. */
  #checkManifest(role: string, key: string, topic: TopicMetadata, partition: number): number {
    const { keys, endOffset } = this.#manifests.get(key) ?? this.#verify(key, topic, partition)
    const missing = keys.find((one) => !this.#cluster.bucket.objects.has(one))
    must(missing === undefined, `the ${role} manifest of ${topic.name}-${partition}, ${key}, needs the missing object ${missing}`)
    return endOffset
  }

  /** `cut` is given for the manifest of a restore point, whose topic may have been deleted. */
  #verify(key: string, topic: TopicMetadata | undefined, partition: number, cut?: PointPartition): VerifiedManifest {
    const { pages, objects: last, purgedOffset, startOffset, endOffset } = Manifest.decode(this.#content(key).subarray(HEADER_BYTES))
    const paged = pages.flatMap((page) => ManifestPage.decode(this.#content(page.key).subarray(HEADER_BYTES)).objects)
    const objects = [...paged, ...last].filter((object) => object.endOffset > purgedOffset)
    const retained = objects.filter((object) => object.endOffset > startOffset)
    const isSparse = topic === undefined || isCompacted(topic.config)
    let next = startOffset
    for (const [at, object] of retained.entries()) {
      must(isSparse || object.baseOffset <= next, `the manifest ${key} has no object for offset ${next}`)
      must(at === 0 || object.baseOffset >= next, `the manifest ${key} has two objects for offset ${object.baseOffset}`)
      next = object.endOffset
    }
    must(next >= endOffset, `the manifest ${key} ends at ${endOffset}, but its objects end at ${next}`)
    must(isSparse || next >= (cut?.endOffset ?? 0), `the objects of ${key} end at ${next}, but its point ends at ${cut?.endOffset}`)
    // The objects after a point's last stable offset can have open transactions. Only `restored-cluster.ts` reads them.
    const stableOffset = cut?.stableOffset ?? endOffset
    const ledger = topic && this.#ledger?.partitionOf(topic.name, partition)
    const stable = retained.filter(({ baseOffset }) => baseOffset < stableOffset)
    const records = (ledger && stable.flatMap((object) => this.#recordsOf(object, ledger, isSparse)))?.filter(
      ({ offset }) => offset < stableOffset,
    )
    if (ledger !== undefined && isSparse) checkLatestValues(key, records ?? [], committedIn(ledger, startOffset, stableOffset))
    const verified = { keys: [key, ...[...pages, ...objects].map((extent) => extent.key)], endOffset }
    this.#manifests.set(key, verified)
    return verified
  }

  #recordsOf(object: Extent, ledger: PartitionLedger, isSparse: boolean): readonly PlainRecord[] {
    const { key, baseOffset, endOffset } = object
    const known = this.#records.get(key)
    if (known !== undefined) return known
    must(endOffset <= ledger.stableOffset, `${key} ends at ${endOffset}, beyond the last stable offset ${ledger.stableOffset}`)
    const records = chunksOf(object).flatMap((ref) => {
      const chunk = decodeChunk(ref, this.#content(key).subarray(ref.position, ref.position + chunkBytes(ref)))
      if (chunk === undefined) throw new Broken(`${key} has a wrong checksum`)
      for (const batch of isSparse ? [] : splitBatches(chunk.batches))
        must(ledger.batches.get(readBaseOffset(batch))?.equals(batch) === true, `${key} differs from the log at ${readBaseOffset(batch)}`)
      const batches = withoutAborted({ batches: [chunk.batches], aborted: chunk.aborted }).flatMap(splitBatches)
      return batches.flatMap(readPlainRecords).map((one) => ({ offset: one.offset, key: String(one.key), value: String(one.value) }))
    })
    const [actual, expected] = [records, committedIn(ledger, baseOffset, endOffset)].map((some) => some.map(({ offset }) => offset).join())
    must(isSparse || actual === expected, `${key} has committed records at [${actual}], but the log has them at [${expected}]`)
    this.#records.set(key, records)
    return records
  }

  #content(key: string): Buffer {
    const object = this.#cluster.bucket.objects.get(key)
    if (object === undefined) throw new Broken(`the object ${key} is needed, but missing`)
    return object.content
  }
}

function committedIn({ records }: PartitionLedger, from: number, endOffset: number): LedgerRecord[] {
  return records.filter(({ offset, outcome }) => outcome === 'committed' && offset >= from && offset < endOffset)
}

/** Checks that a replay of `actual` gives each key the same value as a replay of `expected`. */
export function checkLatestValues(source: string, actual: readonly PlainRecord[], expected: readonly PlainRecord[]): void {
  const replay = (records: readonly PlainRecord[]): Map<string, string> => new Map(records.map(({ key, value }) => [key, value]))
  const [found, wanted] = [replay(actual), replay(expected)]
  for (const key of [...found.keys(), ...wanted.keys()]) {
    const [value, latest] = [found.get(key) ?? TOMBSTONE, wanted.get(key) ?? TOMBSTONE]
    must(value === latest, `in ${source}, the key ${key} has the value ${value}, but its latest value is ${latest}`)
  }
}
