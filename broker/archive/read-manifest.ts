/**
 * Reads and validates manifests and their pages. A checksum does not prove that a document is consistent, and a restore commits the summary
 * of another cluster's manifest to the metadata log, where a number that nodes cannot decode would stop them.
 */
import { type Extent, Manifest, ManifestPage } from '../../protocol/gen/tidemark/v1/archive_records.ts'
import { chunkBytes, chunksOf } from './chunks.ts'
import { corruptObject, type DocumentStore, readDocument } from './documents.ts'
import { sizeOf } from './manifest.ts'

/** Rejects with `ARCHIVE_CORRUPT` if the manifest is missing or invalid. */
export async function readManifest(store: DocumentStore, key: string, signal: AbortSignal): Promise<Manifest> {
  const manifest = await readDocument(store, key, Manifest, signal)
  const problem = problemOf(manifest.pages, [...manifest.objects, ...manifest.tail]) ?? problemOfGaps(manifest)
  if (problem !== undefined) throw corruptObject(store, key, problem)
  return manifest
}

/** Returns the objects of a page. Rejects with `ARCHIVE_CORRUPT` if the page is missing or invalid. */
export async function readPage(store: DocumentStore, key: string, signal: AbortSignal): Promise<Extent[]> {
  const { objects } = await readDocument(store, key, ManifestPage, signal)
  const problem = objects.length === 0 ? 'lists no objects' : problemOf([], objects)
  if (problem !== undefined) throw corruptObject(store, key, problem)
  return objects
}

function problemOf(pages: readonly Extent[], objects: readonly Extent[]): string | undefined {
  const invalid = pages.find(isEmpty) ?? objects.find((object) => !matchesChunks(object))
  if (invalid !== undefined) return `has inconsistent offsets or sizes in its entry for offset ${invalid.baseOffset}`
  return Number.isSafeInteger(sizeOf(pages) + sizeOf(objects)) ? undefined : 'has a total size that is out of range'
}

function problemOfGaps({ gaps }: Manifest): string | undefined {
  const invalid = gaps?.ranges.find((gap, at, all) => gap.endOffset <= gap.startOffset || gap.startOffset <= (all[at - 1]?.endOffset ?? -1))
  return invalid && `has an invalid range of skipped offsets at offset ${invalid.startOffset}`
}

/** Whether the chunks cover exactly the offsets and bytes of the object. Readers would skip the offsets that no chunk covers. */
function matchesChunks(object: Extent): boolean {
  const chunks = chunksOf(object)
  const last = chunks.at(-1)
  return last?.endOffset === object.endOffset && last.position + chunkBytes(last) === object.sizeBytes && !chunks.some(isEmpty)
}

function isEmpty({ baseOffset, endOffset }: Pick<Extent, 'baseOffset' | 'endOffset'>): boolean {
  return endOffset <= baseOffset
}
