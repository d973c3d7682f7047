/** Opens the object store for a URL, and loads only the implementation that it needs. */
import type { Runtime } from '../../../runtime/runtime.ts'
import { parseArchiveUrl } from '../../config/archive-url.ts'
import type { ObjectStore, StoreOptions } from './object-store.ts'

/** Makes no request, so it succeeds while the store is down. Throws `INVALID_CONFIG` for malformed options. */
export async function openStore(options: StoreOptions, runtime: Runtime): Promise<ObjectStore> {
  const location = parseArchiveUrl(options.url)
  if (location.kind === 'file') {
    const { FileStore } = await import('./file-store.ts')
    return new FileStore(location, runtime)
  }
  const { openS3Store } = await import('./s3-store.ts')
  return openS3Store(location, options, runtime)
}
