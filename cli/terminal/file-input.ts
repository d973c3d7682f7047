/** Reads a whole file, or standard input, with a size limit. */
import { createReadStream } from 'node:fs'
import { TidemarkError } from '../../protocol/errors.ts'

/** The path `-` is standard input, and `name` identifies the input in errors. Returns undefined if it is larger than `maxBytes`. */
export async function readInput(path: string, name: string, maxBytes: number): Promise<Buffer | undefined> {
  const chunks: Buffer[] = []
  let bytes = 0
  try {
    for await (const chunk of (path === '-' ? process.stdin : createReadStream(path)) as AsyncIterable<Buffer>) {
      bytes += chunk.length
      if (bytes > maxBytes) return undefined
      chunks.push(chunk)
    }
  } catch (cause) {
    throw new TidemarkError('USAGE', `${name} cannot be read: ${(cause as Error).message}`, { cause })
  }
  return Buffer.concat(chunks)
}
