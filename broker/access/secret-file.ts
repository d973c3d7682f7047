/** Files with one secret, as people save them: with a line's end behind it, or a mark of its encoding before it. */
import { TidemarkError } from '../../protocol/errors.ts'
import { decodeSecret } from '../../protocol/text-files.ts'
import type { Files } from '../../runtime/runtime.ts'
import { readSmallFile } from '../../runtime/small-file.ts'

const BYTES_MAX = 4096

/** Rejects with `INVALID_CONFIG`, which names the setting and the file, and nothing of what is in it. */
export async function readSecretFile(setting: string, path: string, files: Files): Promise<string> {
  const name = `${setting}: ${path}`
  const bytes = await readSmallFile(files, path, BYTES_MAX).catch(({ message }: Error) => {
    throw new TidemarkError('INVALID_CONFIG', `${name} cannot be read: ${message}`)
  })
  return decodeSecret(bytes, name, 'INVALID_CONFIG')
}
