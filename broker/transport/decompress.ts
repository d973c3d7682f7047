/** Decompresses HTTP request bodies and gRPC messages, with backpressure and a limit on the output size. */
import { createGunzip, createInflate, type Gunzip, type Inflate } from 'node:zlib'
import { TidemarkError } from '../../protocol/errors.ts'

const CHUNK_BYTES = 64 * 1024

export type ContentEncoding = 'gzip' | 'deflate'

/** The limit on the decompressed size: `bytes`, plus `ratio` bytes for each byte of compressed input. */
export interface OutputLimit {
  readonly bytes: number
  readonly ratio: number
}

/**
 * Yields the decompressed chunks of `input`. Throws `INVALID_REQUEST` for corrupt or truncated input, and `LIMIT_EXCEEDED` if the output
 * exceeds `limit`.
 */
export async function* decompress(
  input: AsyncIterable<Buffer> | Iterable<Buffer>,
  encoding: ContentEncoding,
  limit: OutputLimit,
): AsyncGenerator<Buffer, void, undefined> {
  const stream = (encoding === 'gzip' ? createGunzip : createInflate)({ chunkSize: CHUNK_BYTES })
  const invalid = (problem: string): TidemarkError =>
    new TidemarkError('INVALID_REQUEST', `the body is not valid ${encoding}: ${problem}`, { outcome: 'failed' })
  let [inputBytes, outputBytes] = [0, 0]
  let wake = (): void => {}
  stream.on('readable', () => wake()).on('error', () => wake())

  /**
   * Runs `step`, which writes to the zlib stream or ends it, and yields the output until `step` calls back. No read of `input` is pending
   * meanwhile, so a handler that responds early can discard the rest of the request body.
   */
  async function* outputOf(step: (done: () => void) => void): AsyncGenerator<Buffer, void, undefined> {
    let isDone = false
    step(() => {
      isDone = true
      wake()
    })
    for (;;) {
      if (stream.errored) throw invalid(stream.errored.message)
      const chunk: Buffer | null = stream.read()
      if (chunk !== null) {
        outputBytes += chunk.length
        if (outputBytes > limit.bytes + limit.ratio * inputBytes) throw tooLarge(limit)
        yield chunk
      } else if (isDone) return
      else await new Promise<void>((resolve) => (wake = resolve))
    }
  }

  try {
    for await (const chunk of input) {
      inputBytes += chunk.length
      yield* outputOf((done) => stream.write(chunk, done))
      // zlib would silently ignore trailing data.
      if (stream.bytesWritten < inputBytes) throw invalid('data follows the end of the compressed stream')
    }
    yield* outputOf((done) => finish(stream, done))
  } finally {
    stream.destroy()
  }
}

function finish(stream: Gunzip | Inflate, done: () => void): void {
  if (stream.readableEnded) done()
  else stream.once('end', done).end()
}

function tooLarge({ bytes, ratio }: OutputLimit): TidemarkError {
  const problem = ratio === 0 ? `has more than ${bytes} bytes` : `is more than ${ratio} times its compressed size: send it uncompressed`
  return new TidemarkError('LIMIT_EXCEEDED', `the decompressed body ${problem}`, { outcome: 'failed' })
}
