/** Reads a file that contains one secret, ignoring a byte order mark and trailing line breaks. */
import { TidemarkError } from '../../protocol/errors.ts'
import { decodeSecret } from '../../protocol/text/text-files.ts'
import type { Files } from '../../runtime/runtime.ts'
import { readSmallFile } from '../../runtime/small-file.ts'

const BYTES_MAX = 4096

/**
 * Reads the secret from the file that `setting` names. Rejects with `INVALID_CONFIG` if the file is unreadable or invalid. The error
 * message names the setting and the file, but never quotes the contents.
 */
export async function readSecretFile(setting: string, path: string, files: Files): Promise<string> {
  const name = `${setting}: ${path}`
  const bytes = await readSmallFile(files, path, BYTES_MAX).catch(({ message }: Error) => {
    throw new TidemarkError('INVALID_CONFIG', `${name} cannot be read: ${message}`)
  })
  return decodeSecret(bytes, name, 'INVALID_CONFIG')
}
