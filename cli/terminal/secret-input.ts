/** Reads passwords and tokens from a file or a pipe. Secrets are never accepted as arguments. */
import { readFileSync } from 'node:fs'
import { TidemarkError } from '../../protocol/errors.ts'
import { decodeSecret } from '../../protocol/text/text-files.ts'

const LENGTH_MAX = 4096

/**
 * Reads a one-line secret from a file. Throws `USAGE` if the file is unreadable or invalid. The error names `option` but does not reveal
 * the content.
 */
export function readSecretFile(option: string, path: string): string {
  let bytes: Buffer
  try {
    bytes = readFileSync(path)
  } catch (error) {
    throw new TidemarkError('USAGE', `${option}: ${path} cannot be read: ${(error as Error).message}`, { cause: error })
  }
  return parseSecret(bytes, `${option}: ${path}`)
}

/** Reads a one-line secret from standard input. Throws `USAGE` if the input is not a valid secret. */
export async function readSecretStdin(option: string): Promise<string> {
  const chunks: Buffer[] = []
  let bytes = 0
  for await (const chunk of process.stdin as AsyncIterable<Buffer>) {
    chunks.push(chunk)
    bytes += chunk.length
    if (bytes > 4 * LENGTH_MAX) break
  }
  return parseSecret(Buffer.concat(chunks), `${option}: standard input`)
}

function parseSecret(bytes: Buffer, name: string): string {
  if (bytes.length > 4 * LENGTH_MAX) throw new TidemarkError('USAGE', `${name} is too long for a password or a token`)
  return decodeSecret(bytes, name, 'USAGE')
}
