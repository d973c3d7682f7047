/**
 * Writes a partition's manifest for a restore point: the committed manifest, plus a *tail* of objects with the records from the last stable
 * offset to the point's offset. Only point manifests list a tail, so readers of the archive never meet an open transaction.
 */
import { type Extent, Manifest } from '../../../protocol/gen/tidemark/v1/archive_records.ts'
import type { PointCoverage } from '../../../protocol/gen/tidemark/v1/archive_reports.ts'
import { encodeDocument } from '../documents.ts'
import { manifestName, pointManifestFolder } from '../layout.ts'
import { type Uploaded, withObjects } from '../manifest.ts'
import type { ManifestWriter } from '../manifest-writer.ts'
import { uploadRange } from '../upload.ts'

/** A partition's offsets at the instant of a point. */
export interface Cut {
  readonly startOffset: number
  readonly stableOffset: number
  /** The high watermark. */
  readonly endOffset: number
}

interface Written extends Cut {
  readonly number: number
  /** The name of the committed manifest on which it is based. */
  readonly base: string
}

export class PointManifests {
  readonly #writer: ManifestWriter
  #last: Written | undefined
  /** The last tail. The next point continues it while the same transaction is open. */
  #tail: readonly Uploaded[] = []

  constructor(writer: ManifestWriter) {
    this.#writer = writer
  }

  get cut(): Cut {
    const { records, stableOffset, highWatermark } = this.#writer.partition
    return { startOffset: records.logStartOffset, stableOffset, endOffset: highWatermark }
  }

  get coverage(): PointCoverage {
    return { changed: this.nameFor(this.cut) === undefined, number: this.#last?.number ?? 0 }
  }

  /** The name of the manifest that the partition already has for the cut. Empty if it has never had records, and so needs none. */
  nameFor({ startOffset, endOffset }: Cut): string | undefined {
    const last = this.#last
    if (endOffset === 0) return ''
    // Another committed manifest may have replaced lost, borrowed or compacted objects.
    const isSame = last?.startOffset === startOffset && last.endOffset === endOffset && last.base === this.#writer.name
    return isSame ? manifestName(this.#writer.leaderEpoch, last.number) : undefined
  }

  /** Called with a listing of the partition's folder. If the store has lost a part of the last manifest, the next point writes another. */
  check(exists: (key: string) => boolean): void {
    const { folder, leaderEpoch } = this.#writer
    const key = this.#last && pointManifestFolder(folder) + manifestName(leaderEpoch, this.#last.number)
    if (key !== undefined && !(exists(key) && this.#tail.every(({ extent }) => exists(extent.key)))) this.#last = undefined
  }

  /** `committed` must have the records below the cut's stable offset. Returns the manifest's name. Must not run during a sweep. */
  async write(number: number, cut: Cut, committed: Manifest): Promise<string> {
    const writer = this.#writer
    const base = writer.name
    const startOffset = Math.max(cut.startOffset, committed.purgedOffset)
    const isNeeded = ({ baseOffset, endOffset }: Extent): boolean => endOffset > startOffset && baseOffset < cut.endOffset
    const whole = withObjects(committed, await this.#uploadTail(Math.max(committed.endOffset, cut.stableOffset), cut.endOffset))
    const [pages, objects] = [whole.pages.filter(isNeeded), whole.objects.filter(isNeeded)]
    const endOffset = (objects.at(-1) ?? pages.at(-1))?.endOffset ?? 0
    const gaps = writer.partition.archivedGaps(endOffset)
    const manifest = { ...whole, gaps, pages, objects, startOffset, endOffset, purgedOffset: startOffset, startMoves: [], tail: [] }
    const name = manifestName(writer.leaderEpoch, number)
    // Even a failed request may store the object, and later points must not use an older manifest than the last one in the folder.
    this.#last = undefined
    const store = await writer.services.stores.at()
    await store.put(pointManifestFolder(writer.folder) + name, encodeDocument(Manifest, manifest), writer.signal)
    this.#last = { ...cut, number, base }
    return name
  }

  async #uploadTail(from: number, endOffset: number): Promise<readonly Uploaded[]> {
    // The sweep spares the old tail only while the last manifest lists it.
    const kept = this.#last !== undefined && this.#tail[0]?.extent.baseOffset === from ? this.#tail : []
    const next = Math.max(kept.at(-1)?.extent.endOffset ?? from, this.#writer.partition.log.logStartOffset)
    this.#tail = [...kept, ...(await uploadRange(this.#writer, next, endOffset, Number.POSITIVE_INFINITY))]
    return this.#tail
  }
}
