/**
 * Deletes the objects of a partition that its manifest does not list: purged and replaced objects, old manifests, and the uploads of
 * leaders that never committed them. It spares what restore points need.
 *
 * A deposed leader may still sweep. That is safe, because it skips the objects of later epochs, and a later manifest can list only those
 * and the objects of the last manifest that this leader has committed.
 *
 * The listing also reveals objects that the store has lost.
 */
import type { Extent, Manifest } from '../../protocol/gen/tidemark/v1/archive_records.ts'
import { baseOffsetOfKey, epochOfKey, manifestFolder, pointManifestFolder } from './layout.ts'
import { isBorrowed } from './manifest.ts'
import { ManifestIndex } from './manifest-index.ts'
import type { ManifestWriter } from './manifest-writer.ts'
import type { PointManifests } from './points/point-manifest.ts'
import { PointPins } from './points/point-pins.ts'
import { sweepGraceMs } from './services.ts'

/** An unchanged partition is listed at least once in this many sweeps. */
const IDLE_SWEEPS_MAX = 32

export class Sweeper {
  readonly #writer: ManifestWriter
  readonly #points: Pick<PointManifests, 'check'>
  readonly #pins: PointPins
  /** True if the last listing had objects that only older restore points need, which will expire. */
  #hasPinned = false
  /** When each unlisted object was first seen (monotonic). */
  #unlisted = new Map<string, number>()
  /** The manifest with which the last sweep ended. */
  #sweptName = ''
  /** The number of consecutive sweeps that had no changed manifest and no unlisted object. */
  #idleCount = 0
  #lost: readonly Extent[] = []

  constructor(writer: ManifestWriter, points: Pick<PointManifests, 'check'>) {
    this.#points = points
    this.#writer = writer
    this.#pins = new PointPins(writer)
  }

  /** The objects with retained records that the last listing found missing or truncated, in offset order. */
  get lost(): readonly Extent[] {
    const { logStartOffset } = this.#writer.partition.records
    return this.#lost.filter(({ endOffset }) => endOffset > logStartOffset)
  }

  /** Called when the manifest no longer lists `object` and the objects after it. */
  forgetLost(object: Extent): void {
    this.#lost = this.#lost.filter(({ baseOffset }) => baseOffset < object.baseOffset)
  }

  /** Must not run during an upload of the partition, whose objects are not listed yet. */
  async sweep(manifest: Manifest): Promise<void> {
    const writer = this.#writer
    const { services, folder, leaderEpoch, signal } = writer
    const { config, runtime } = services.node
    if (!this.#isListingDue() || services.isLender(writer.partition.topicId)) return
    const store = await services.stores.at()
    const sizes = new Map<string, number>()
    for await (const { key, sizeBytes } of store.list(folder, signal)) sizes.set(key, sizeBytes)
    this.#points.check((key) => sizes.has(key))
    const intact = intactPages(manifest, folder, sizes)
    const objects = await this.#ownObjects(manifest, intact)
    const keys = [...manifest.pages, ...objects, ...manifest.tail].map(({ key }) => key)
    const listed = new Set([writer.keyOf(writer.name), ...keys, ...intact.values().flatMap((members) => members)])
    this.#lost = objects.filter(({ key, sizeBytes }) => (sizes.get(key) ?? 0) < sizeBytes)
    const others = [...sizes.keys()].filter((key) => !listed.has(key) && epochOfKey(folder, key) !== undefined)
    const pinned = await this.#pins.find(others, manifest, (key) => sizes.has(key))
    this.#hasPinned = others.filter((key) => pinned.has(key)).length > 1
    const nowMs = runtime.clock.monotonic()
    const unlisted = new Map<string, number>()
    for (const key of others)
      if (!pinned.has(key) && (epochOfKey(folder, key) ?? 0) <= leaderEpoch) unlisted.set(key, this.#unlisted.get(key) ?? nowMs)
    this.#unlisted = unlisted
    const due = [...unlisted].flatMap(([key, sinceMs]) => (nowMs - sinceMs >= sweepGraceMs(config) ? [key] : []))
    // An uncommitted manifest can arrive after its objects were deleted. A restore must then find a newer one.
    if ((due.length > 0 && !writer.isNewest) || !sizes.has(writer.keyOf(writer.name))) {
      await writer.publish(manifest)
      return
    }
    const isManifest = (key: string): number =>
      Number(key.startsWith(manifestFolder(folder)) || key.startsWith(pointManifestFolder(folder)))
    for (const key of due.sort((a, b) => isManifest(b) - isManifest(a))) {
      await store.delete(key, signal)
      unlisted.delete(key)
    }
    this.#sweptName = writer.name
  }

  /** An unchanged partition is listed at doubling intervals, because a failed upload or a deposed leader can still add objects. */
  #isListingDue(): boolean {
    const isIdle = this.#writer.name === this.#sweptName && this.#unlisted.size === 0 && !this.#hasPinned && this.lost.length === 0
    this.#idleCount = isIdle ? this.#idleCount + 1 : 0
    return !isIdle || this.#idleCount % IDLE_SWEEPS_MAX === 0 || Number.isInteger(Math.log2(this.#idleCount))
  }

  /** The manifest's objects in this partition's folder, without their chunks and without those of the `intact` pages. */
  async #ownObjects(manifest: Manifest, intact: ReadonlyMap<string, unknown>): Promise<Extent[]> {
    const { folder, services } = this.#writer
    const isOwn = (extent: Extent): boolean => !isBorrowed(extent, folder)
    const objects = new ManifestIndex(manifest, services.stores).objects(0, (page) => isOwn(page) && !intact.has(page.key))
    return (await Array.fromAsync(objects, (object) => ({ ...object, chunks: [] }))).filter(isOwn)
  }
}

/**
 * The pages that need not be read, each with the keys of its objects. If the objects in a page's range of offsets add up to its size, none
 * is missing and none is surplus. A coincidence would only keep a surplus object.
 */
function intactPages({ pages, purgedOffset }: Manifest, folder: string, sizes: ReadonlyMap<string, number>): Map<string, string[]> {
  const intact = new Map<string, string[]>()
  const objects = [...sizes].flatMap(([key, bytes]) => {
    const offset = baseOffsetOfKey(folder, key)
    return offset === undefined ? [] : [{ key, bytes, offset }]
  })
  objects.sort((a, b) => b.offset - a.offset)
  for (const { key, baseOffset, endOffset, sizeBytes } of pages) {
    const below = objects.splice(objects.findLastIndex(({ offset }) => offset >= endOffset) + 1)
    const members = below.filter(({ offset }) => offset >= baseOffset)
    const isExact = members.reduce((sum, { bytes }) => sum + bytes, 0) === sizeBytes
    const keys = members.map((member) => member.key)
    if (isExact && sizes.has(key) && baseOffset >= purgedOffset) intact.set(key, keys)
  }
  return intact
}
