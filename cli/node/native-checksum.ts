/**
 * Switches CRC32C to the native `@node-rs/crc32` package if it is installed, which is more than twice as fast. Only nodes do this; clients
 * load no native code.
 *
 * Loading the package costs 3 MiB of memory, so it is deferred until the first record large enough to benefit.
 */
import { createRequire } from 'node:module'
import { type Crc32c, onFirstLongCrc32c, useNativeCrc32c } from '../../protocol/records/crc32c.ts'

/**
 * Arranges for the native CRC32C package to load when the first large checksum is computed. It loads in a later tick, so the record that
 * triggers the load is not delayed.
 */
export function useNativeChecksumOnceNeeded(): void {
  onFirstLongCrc32c(() => setImmediate(useNativeChecksum))
}

/** Switches to the native CRC32C implementation. Does nothing if the package is missing or has no build for this CPU. */
function useNativeChecksum(): void {
  try {
    const { crc32c } = createRequire(import.meta.url)('@node-rs/crc32') as { readonly crc32c: Crc32c }
    useNativeCrc32c(crc32c)
  } catch {
    // Keep the built-in implementation.
  }
}
