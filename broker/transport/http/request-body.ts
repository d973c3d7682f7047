/** Reads the body of a request that has to be there whole. Size and time are bounded. */
import type http from 'node:http'
import { TidemarkError } from '../../../protocol/errors.ts'
import type { Timers } from '../../../runtime/runtime.ts'
import { longestMs } from '../frame-pace.ts'
import { contentEncodingOf, decompress } from './content-encoding.ts'
import { badRequest } from './json.ts'

/** The type of a body, without its parameters. */
export function contentType({ headers }: http.IncomingMessage): string {
  return (headers['content-type'] ?? '').split(';')[0]?.trim().toLowerCase() ?? ''
}

/** The error for a body of another type. A page of another origin can send text and forms without asking first, so those are not read. */
export function wrongType(request: http.IncomingMessage, expected = 'application/json'): TidemarkError {
  return badRequest(`the content-type is ${contentType(request) || 'none'}: send ${expected}; \`curl --json\` does`)
}

/**
 * The decompressed body. Rejects with `LIMIT_EXCEEDED` if it exceeds `bytesMax` before or after decompression, and with `INVALID_REQUEST` if
 * it does not arrive in time or cannot be decompressed.
 */
export async function readBody(request: http.IncomingMessage, bytesMax: number, timers: Timers): Promise<Buffer> {
  const encoding = contentEncodingOf(request)
  const body = await readRawBody(request, bytesMax, timers)
  return encoding === undefined ? body : Buffer.concat(await Array.fromAsync(decompress([body], encoding, { bytes: bytesMax, ratio: 0 })))
}

function readRawBody(request: http.IncomingMessage, bytesMax: number, timers: Timers): Promise<Buffer> {
  const { headers } = request
  const declared = Number(headers['content-length'] ?? 0)
  const tooLarge = (): TidemarkError =>
    new TidemarkError('LIMIT_EXCEEDED', `the body has more than ${bytesMax} bytes, at most so many are allowed`, { outcome: 'failed' })
  if (declared > bytesMax) return Promise.reject(tooLarge())
  return new Promise((resolve, reject) => {
    const chunks: Buffer[] = []
    let length = 0
    const end = (settle: () => void): void => {
      deadline.cancel()
      request.removeAllListeners('data')
      settle()
    }
    const deadline = timers.after(longestMs(declared || bytesMax), () => end(() => reject(badRequest('the body did not arrive in time'))))
    request.on('data', (chunk: Buffer) => {
      length += chunk.length
      if (length > bytesMax) end(() => reject(tooLarge()))
      else chunks.push(chunk)
    })
    request.once('end', () => end(() => resolve(Buffer.concat(chunks))))
    request.once('error', () => end(() => reject(new TidemarkError('CANCELLED', 'the connection was lost'))))
  })
}
