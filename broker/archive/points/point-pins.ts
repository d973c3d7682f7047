/** Finds the objects in a partition's folder that restore points need, so that the sweep spares them. */
import type { Extent, Manifest } from '../../../protocol/gen/tidemark/v1/archive_records.ts'
import { ifCorrupt } from '../documents.ts'
import { numberOfManifest, pointManifestFolder } from '../layout.ts'
import { isBorrowed } from '../manifest.ts'
import type { ManifestWriter } from '../manifest-writer.ts'
import { readManifest } from '../read-manifest.ts'
import { manifestsInUse } from './series.ts'

/** The numbers of the first and last point manifest that list an object. Those in between list it too. */
interface Span {
  readonly first: number
  readonly last: number
  readonly page: Extent | undefined
}

export class PointPins {
  readonly #writer: ManifestWriter
  /** The start offset of each point manifest that has been read, by key. Each is read once per leader epoch. */
  readonly #starts = new Map<string, number>()
  /** By key. Consecutive manifests list mostly the same objects, so this is much smaller than the manifests. */
  readonly #spans = new Map<string, Span>()

  constructor(writer: ManifestWriter) {
    this.#writer = writer
  }

  /** `unlisted` are the keys in the folder that `current` does not list. Returns the ones that are needed, and maybe other keys. */
  async find(unlisted: readonly string[], current: Manifest, exists: (key: string) => boolean): Promise<Set<string>> {
    const { folder, services } = this.#writer
    for (const known of [this.#starts, this.#spans]) for (const key of known.keys()) if (!exists(key)) known.delete(key)
    const manifests = unlisted.filter((key) => key.startsWith(pointManifestFolder(folder)))
    if (manifests.length === 0) return new Set()
    const numbers = manifestsInUse(manifests.toSorted().map(numberOfManifest), await services.recentPoints())
    const used = manifests.filter((key) => numbers.has(numberOfManifest(key)))
    const pinned = new Set(used)
    if (manifests.length === unlisted.length) return pinned
    for (const key of used) await this.#read(key)
    const startOffset = used.reduce((min, key) => Math.min(min, this.#starts.get(key) ?? min), Number.POSITIVE_INFINITY)
    const wholePages = new Set(current.pages.flatMap(({ key, baseOffset }) => (baseOffset >= current.purgedOffset ? [key] : [])))
    for (const [key, { first, last, page }] of this.#spans) {
      if (!numbers.values().some((number) => first <= number && number <= last)) continue
      pinned.add(key)
      if (page === undefined || wholePages.has(key)) continue
      const objects = await services.stores.page(page).catch(ifCorrupt)
      for (const object of objects ?? []) if (object.endOffset > startOffset) pinned.add(object.key)
    }
    return pinned
  }

  async #read(key: string): Promise<void> {
    const { services, signal, folder } = this.#writer
    if (this.#starts.has(key)) return
    // A point cannot be restored without its manifest.
    const manifest = await readManifest(await services.stores.at(), key, signal).catch(ifCorrupt)
    if (manifest === undefined) return
    const number = numberOfManifest(key)
    const note = (object: string, page: Extent | undefined): void => {
      const { first = number, last = number } = this.#spans.get(object) ?? {}
      this.#spans.set(object, { first: Math.min(first, number), last: Math.max(last, number), page })
    }
    for (const page of manifest.pages) if (!isBorrowed(page, folder)) note(page.key, page)
    for (const object of manifest.objects) note(object.key, undefined)
    this.#starts.set(key, manifest.startOffset)
  }
}
