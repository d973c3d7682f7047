/** Copies the objects that a restored partition has borrowed into its own folder, so that their owner may delete them. */
import type { Extent, Manifest } from '../../protocol/gen/tidemark/v1/archive_records.ts'
import { corruptObject } from './documents.ts'
import { isRecordsKey } from './layout.ts'
import { isBorrowed } from './manifest.ts'
import type { ManifestWriter } from './manifest-writer.ts'

/**
 * Copies the objects that the manifest lists itself, or else those of its oldest borrowed page, and returns the new manifest. The owner
 * replaces its newest object soonest, and purges the oldest ones next.
 */
export async function adoptSome(writer: ManifestWriter, manifest: Manifest): Promise<Manifest> {
  const { folder, services } = writer
  if (manifest.objects.some((object) => isBorrowed(object, folder)))
    return { ...manifest, objects: await copyAll(writer, manifest.objects) }
  const at = manifest.pages.findIndex((page) => isBorrowed(page, folder))
  const page = manifest.pages[at]
  if (page === undefined) return manifest
  const objects = (await services.stores.page(page)).filter(({ endOffset }) => endOffset > manifest.purgedOffset)
  return { ...manifest, pages: manifest.pages.with(at, await writer.writePage(await copyAll(writer, objects))) }
}

async function copyAll(writer: ManifestWriter, objects: readonly Extent[]): Promise<Extent[]> {
  const copies: Extent[] = []
  for (const object of objects.toReversed()) copies.push(isBorrowed(object, writer.folder) ? await copy(writer, object) : object)
  return copies.reverse()
}

async function copy(writer: ManifestWriter, object: Extent): Promise<Extent> {
  const { stores } = writer.services
  const [source, store] = await Promise.all([stores.at(object.url), stores.at()])
  if (!isRecordsKey(object.key)) throw corruptObject(source, object.key, 'is not an object of an archive')
  const key = writer.newKey('log', object.baseOffset)
  if (!(await store.copy(source, object.key, key, writer.signal))) throw corruptObject(source, object.key, 'is missing')
  return { ...object, key, url: '' }
}
