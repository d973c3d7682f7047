/** The object stores that a node uses: its own, and the sources of restores. Downloads and verifies pages and chunks from them. */
import { TidemarkError } from '../../protocol/errors.ts'
import type { Extent, Manifest } from '../../protocol/gen/tidemark/v1/archive_records.ts'
import { Lazy } from '../../runtime/lazy.ts'
import { parseArchiveUrl } from '../config/archive-url.ts'
import type { NodeConfig } from '../config/node-config.ts'
import { type Chunk, type ChunkRef, chunkBytes, decodeChunk } from './chunks.ts'
import { corruptObject } from './documents.ts'
import type { ArchiveLoader } from './manifest-index.ts'
import { readPage } from './read-manifest.ts'
import type { ObjectStore, OpenStore } from './store/object-store.ts'

/** Maximum number of stores that stay open. */
const STORES_MAX = 16

export class Stores implements ArchiveLoader {
  downloadedBytes = 0
  /** Aborted when the node stops. */
  readonly signal: AbortSignal
  readonly #config: Pick<NodeConfig, 'archive' | 'nodeId'>
  readonly #open: OpenStore
  /** By URL, least recently used first. */
  readonly #stores = new Map<string, Lazy<ObjectStore>>()

  constructor(config: Pick<NodeConfig, 'archive' | 'nodeId'>, open: OpenStore, signal: AbortSignal) {
    this.#config = config
    this.#open = open
    this.signal = signal
  }

  /** Returns the normalized form of a URL, or an empty string if it is the node's own `archive.url`. Throws `INVALID_CONFIG`. */
  relativeUrl(text: string): string {
    const url = text && parseArchiveUrl(text, 'the URL of the source').url
    return url === parseArchiveUrl(this.#ownUrl()).url ? '' : url
  }

  /** Returns a manifest from the store at `sourceUrl` with the URLs at which this node finds its pages and objects. */
  locate(manifest: Manifest, sourceUrl: string): Manifest {
    const move = (extent: Extent): Extent => ({ ...extent, url: this.relativeUrl(extent.url || sourceUrl) })
    return { ...manifest, pages: manifest.pages.map(move), objects: manifest.objects.map(move) }
  }

  /** Returns the store at `url`, by default the node's own. Rejects with `ARCHIVE_MISCONFIGURED` if the node has no `archive.url`. */
  async at(url = ''): Promise<ObjectStore> {
    const ownUrl = this.#ownUrl()
    const { endpoint, region, addressing, kmsKey, storageClass } = this.#config.archive
    const options = { url: url || ownUrl, endpoint: endpoint || undefined, region: region || undefined, addressing, kmsKey, storageClass }
    const store = this.#stores.get(url) ?? new Lazy(() => this.#open(options))
    this.#stores.delete(url)
    this.#stores.set(url, store)
    if (this.#stores.size > STORES_MAX) this.#closeStore(this.#stores.keys().find((other) => other !== '') as string)
    return store.load()
  }

  async page({ url, key }: Extent): Promise<readonly Extent[]> {
    const objects = await readPage(await this.at(url), key, this.signal)
    return url === '' ? objects : objects.map((object) => ({ ...object, url }))
  }

  async chunk(ref: ChunkRef): Promise<Chunk> {
    const { object, position } = ref
    const store = await this.at(object.url)
    const content = await store.get(object.key, { start: position, length: chunkBytes(ref) }, this.signal)
    if (content === undefined) throw corruptObject(store, object.key, 'is missing')
    this.downloadedBytes += content.length
    const chunk = decodeChunk(ref, content)
    if (chunk !== undefined) return chunk
    throw corruptObject(
      store,
      object.key,
      `has a wrong checksum for the offsets ${ref.baseOffset} to ${ref.endOffset - 1}, or their chunk is malformed`,
    )
  }

  close(): void {
    for (const url of [...this.#stores.keys()]) this.#closeStore(url)
  }

  #ownUrl(): string {
    const { archive, nodeId } = this.#config
    if (archive.url !== '') return archive.url
    throw new TidemarkError('ARCHIVE_MISCONFIGURED', `node ${nodeId} has no archive.url`, { outcome: 'failed' })
  }

  #closeStore(url: string): void {
    const closing = this.#stores.get(url)?.loading?.then((store) => store.close())
    closing?.catch(() => {})
    this.#stores.delete(url)
  }
}
