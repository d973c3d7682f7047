/**
 * The manifest of a partition during one leader epoch.
 *
 * A change is written in this order: the objects, the manifest that lists them, and the commit of its name to the controller. Only then
 * may a replica delete the records. A commit is repeated until its outcome is known, so the newest manifest of an epoch in the store
 * includes everything that the epoch has committed.
 */
import { EMPTY_ARCHIVE } from '../../controller/metadata/archives.ts'
import type { MetadataImage, TopicMetadata } from '../../controller/metadata/image.ts'
import { replicaCount, topicById } from '../../controller/metadata/lookup.ts'
import { configLayers } from '../../controller/metadata/topic-defaults.ts'
import type { BatchesWithAborted } from '../../log/transactions/committed-reads.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { type Extent, Manifest, ManifestPage, type ManifestTopic } from '../../protocol/gen/tidemark/v1/archive_records.ts'
import type { ArchiveCommit } from '../../protocol/gen/tidemark/v1/controller.ts'
import { untilAborted, withRetries } from '../../protocol/retry.ts'
import type { Partition } from '../partitions/partition.ts'
import { ObjectBuilder } from './chunks.ts'
import { encodeDocument } from './documents.ts'
import { epochOfManifest, manifestFolder, manifestName, numberOfManifest, objectName, partitionFolder } from './layout.ts'
import { emptyManifest, isBorrowed, pageExtent, summarize, withStart } from './manifest.ts'
import type { ArchiveServices } from './services.ts'
import { readManifest } from './read-manifest.ts'

/** The number of objects in a page. A manifest lists at most this many itself, plus about 500 pages for each TB. */
export const PAGE_OBJECTS = 64

/** The number of manifests that stay in the store until the next sweep, for restores that are reading one. */
const RECENT_MANIFESTS = 3

/** The memory that a manifest is charged while it is downloaded for a reader. */
const MANIFEST_BYTES = 128 * 1024

export class ManifestWriter {
  readonly partition: Partition
  readonly leaderEpoch: number
  readonly folder: string
  readonly services: ArchiveServices
  /** Aborted when the leader epoch ends. */
  readonly signal: AbortSignal
  /** The committed manifest and, during a commit, its successor. By name. */
  readonly #manifests = new Map<string, Manifest>()
  /** The names of this epoch's last manifests, oldest first. */
  readonly #recent: string[] = []
  #number = 0

  constructor(services: ArchiveServices, partition: Partition, signal: AbortSignal) {
    this.services = services
    this.partition = partition
    this.signal = signal
    this.leaderEpoch = partition.leaderEpoch
    this.folder = partitionFolder(services.node.view.image.clusterId, partition.topicId, partition.partition)
  }

  /** The name of the committed manifest, or an empty string. */
  get name(): string {
    return this.partition.archiveState?.manifest ?? ''
  }

  /** True if no manifest with a larger name than the committed one can be in the store, or on its way there, except a later leader's. */
  get isNewest(): boolean {
    return this.#number > 0 && this.name === manifestName(this.leaderEpoch, this.#number)
  }

  /** The committed manifest. Undefined until it has been downloaded. */
  get loaded(): Manifest | undefined {
    return this.name === '' ? emptyManifest(0) : this.#manifests.get(this.name)
  }

  async load(): Promise<Manifest> {
    return this.loaded ?? this.#download(this.name)
  }

  /** Like `load`, but shares the download and fails if the store is slow. */
  async loadForReader(): Promise<Manifest> {
    const { name, loaded } = this
    if (loaded !== undefined) return loaded
    const { cache } = this.services
    const key = this.keyOf(name)
    const manifest = await cache.get({ key, bytes: MANIFEST_BYTES, load: () => this.#download(name) })
    cache.release(key)
    return manifest
  }

  keyOf(name: string): string {
    return manifestFolder(this.folder) + name
  }

  newKey(kind: 'log' | 'page', baseOffset: number): string {
    return this.folder + objectName(kind, baseOffset, this.leaderEpoch, this.services.node.runtime.random.bytes(6))
  }

  async writePage(objects: readonly Extent[]): Promise<Extent> {
    const page = pageExtent(this.newKey('page', objects[0]?.baseOffset ?? 0), objects)
    await (await this.services.stores.at()).put(page.key, encodeDocument(ManifestPage, { objects: [...objects] }), this.signal)
    return page
  }

  async writeObject(content: BatchesWithAborted): Promise<Extent> {
    const builder = new ObjectBuilder()
    builder.add(content)
    const { extent } = builder.finish((baseOffset) => this.newKey('log', baseOffset), 0)
    await (await this.services.stores.at()).put(extent.key, builder.parts, this.signal)
    return extent
  }

  /** Ensures that the next manifest has a larger name than `name`. Rejects like `startEpoch` if that needs a later leader epoch. */
  async continueAfter(name: string): Promise<void> {
    const epoch = epochOfManifest(name) ?? -1
    if (epoch === this.leaderEpoch) this.#number = Math.max(this.#number, numberOfManifest(name))
    if (epoch > this.leaderEpoch) await this.startEpoch(epoch + 1)
  }

  /** Requests a later leader epoch until this one has ended, and then rejects. */
  async startEpoch(nextLeaderEpoch: number): Promise<void> {
    const attempt = async (): Promise<never> => {
      await this.#commit({ state: EMPTY_ARCHIVE, replacedManifest: undefined, nextLeaderEpoch })
      throw new TidemarkError('UNAVAILABLE', `${this.partition.name} waits for leader epoch ${nextLeaderEpoch}`)
    }
    await withRetries(this.services.node.runtime, Number.POSITIVE_INFINITY, this.signal, attempt, { shouldRetry: () => true })
  }

  /**
   * Writes and commits the next manifest, with the partition's current start offset. All its objects must be in the store. `beforeCommit`
   * may throw to prevent the commit.
   */
  async publish(changed: Manifest, beforeCommit?: () => void): Promise<void> {
    const { node, stores } = this.services
    const replacedManifest = this.name
    const paged = await this.#withPages(changed)
    const started = withStart(paged, this.partition.records.logStartOffset, node.time.atMost(), node.config.archive.keptMs)
    const manifest = { ...started, topic: this.#describeTopic(), gaps: this.partition.archivedGaps(started.endOffset) ?? started.gaps }
    // The time keeps the names in order if the topic's archive is disabled and enabled again within one epoch.
    this.#number = Math.max(this.#number + 1, node.time.atMost())
    const name = manifestName(this.leaderEpoch, this.#number)
    const store = await stores.at()
    await store.put(this.keyOf(name), encodeDocument(Manifest, manifest), this.signal)
    beforeCommit?.()
    this.#manifests.set(name, manifest)
    try {
      await this.#commitUntilDecided({ state: summarize(manifest, name, this.folder), replacedManifest }, name)
    } finally {
      for (const other of this.#manifests.keys()) if (other !== this.name) this.#manifests.delete(other)
    }
    this.#recent.push(name)
    // The sweep deletes the manifest if this fails.
    for (const old of this.#recent.splice(0, this.#recent.length - RECENT_MANIFESTS))
      await store.delete(this.keyOf(old), this.signal).catch(() => {})
  }

  /** Commits the log start offset, and the offset below which the replicas may delete their records. Needs only the controller. */
  commitOffsets(startOffset: number, localStartOffset: number): Promise<void> {
    return this.#commit({ state: { ...EMPTY_ARCHIVE, startOffset, localStartOffset }, replacedManifest: undefined })
  }

  removeState(): Promise<void> {
    return this.#commitUntilDecided({ state: undefined, replacedManifest: undefined }, '')
  }

  async #download(name: string): Promise<Manifest> {
    const manifest = await readManifest(await this.services.stores.at(), this.keyOf(name), this.signal)
    if (name === this.name) this.#manifests.set(name, manifest)
    return manifest
  }

  /** Moves older objects into pages. Borrowed objects stay in the manifest until they are copied. */
  async #withPages(manifest: Manifest): Promise<Manifest> {
    if (manifest.objects.some((object) => isBorrowed(object, this.folder))) return manifest
    const [pages, objects] = [[...manifest.pages], [...manifest.objects]]
    while (objects.length > PAGE_OBJECTS) pages.push(await this.writePage(objects.splice(0, PAGE_OBJECTS)))
    return { ...manifest, pages, objects }
  }

  #describeTopic(): ManifestTopic {
    const { image } = this.services.node.view
    const topic = topicById(image, this.partition.topicId)
    if (topic === undefined) throw new TidemarkError('UNKNOWN_TOPIC_ID', `topic ${this.partition.topic} was deleted`)
    return describeTopic(image, topic)
  }

  /** Rejects with the reason of `signal` when the leader epoch ends, so that a client retries its request on the next leader. */
  async #commit(change: Pick<ArchiveCommit, 'state' | 'replacedManifest' | 'nextLeaderEpoch'>): Promise<void> {
    const { topicId, partition } = this.partition
    try {
      await untilAborted(this.services.commit({ topicId, partition, leaderEpoch: this.leaderEpoch, ...change }), this.signal)
    } catch (error) {
      this.signal.throwIfAborted()
      throw error
    }
  }

  /** Resolves when this node's metadata has the manifest `name`. */
  #commitUntilDecided(change: Pick<ArchiveCommit, 'state' | 'replacedManifest'>, name: string): Promise<void> {
    const { runtime, catchUp } = this.services.node
    return withRetries(
      runtime,
      Number.POSITIVE_INFINITY,
      this.signal,
      async () => {
        await this.#commit(change)
        if (this.name !== name) await catchUp.requireSync()
      },
      { shouldRetry: ({ code }) => code !== 'INVALID_UPDATE_VERSION' },
    )
  }
}

export function describeTopic(image: MetadataImage, topic: TopicMetadata): ManifestTopic {
  const { own, cluster } = configLayers(image.clusterConfigs, topic)
  const { name, partitions, hasGrown, hasDefaultReplicas } = topic
  return {
    name,
    partitions: partitions.length,
    replicas: replicaCount(topic),
    configs: { ...cluster, ...own },
    metadataVersion: image.version,
    ...(hasGrown && { hasGrown }),
    ...(hasDefaultReplicas !== undefined && { hasDefaultReplicas }),
  }
}
