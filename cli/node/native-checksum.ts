/**
 * Takes checksums from the package `@node-rs/crc32` where it is installed: its native code needs less than half of the time. Clients load no
 * native code.
 *
 * Loading it takes 3 MiB of memory, so a node does it when the first record comes that gains from it.
 */
import { createRequire } from 'node:module'
import { type Crc32c, onFirstLongCrc32c, useNativeCrc32c } from '../../protocol/crc32c.ts'

/** That record does not wait. */
export function useNativeChecksumOnceNeeded(): void {
  onFirstLongCrc32c(() => setImmediate(useNativeChecksum))
}

/** Without the package, or for a processor it was not built for, everything works the same. */
function useNativeChecksum(): void {
  try {
    const { crc32c } = createRequire(import.meta.url)('@node-rs/crc32') as { readonly crc32c: Crc32c }
    useNativeCrc32c(crc32c)
  } catch {
    // The checksums go on as they are.
  }
}
