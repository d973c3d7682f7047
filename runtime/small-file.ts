/** Reads user-provided files such as certificates, keys and passwords. */
import type { Files } from './runtime.ts'

/**
 * Reads a whole file of at most `maxBytes`. On failure, the error message describes the problem but omits the path, which the caller adds.
 */
export async function readSmallFile(files: Files, path: string, maxBytes: number): Promise<Buffer> {
  const handle = await files.open(path, 'read').catch((error: NodeJS.ErrnoException) => {
    throw new Error(error.code === 'ENOENT' ? 'there is no such file' : error.message, { cause: error })
  })
  try {
    const { sizeBytes } = await handle.stat()
    if (sizeBytes > maxBytes) throw new Error(`it has ${sizeBytes} bytes`)
    const bytes = Buffer.alloc(sizeBytes)
    return bytes.subarray(0, await handle.read(bytes, 0, sizeBytes, 0))
  } finally {
    await handle.close()
  }
}
