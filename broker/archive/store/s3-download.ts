/** Builds GetObject requests, and verifies that a response contains exactly the requested bytes. */
import { GetObjectCommand, type GetObjectCommandInput, type GetObjectCommandOutput } from '@aws-sdk/client-s3'
import { TidemarkError } from '../../../protocol/errors.ts'
import type { ByteRange } from './object-store.ts'
import { isSuccess, type ResponseHead, readBounded, readRange } from './response-body.ts'
import type { S3Request, S3Response } from './s3-client.ts'
import { notS3 } from './s3-errors.ts'
import { checkSize, OBJECT_BYTES_MAX, truncatedObject } from './store-rules.ts'

/** The result is undefined if the object does not exist. */
type Download = S3Request<Buffer | undefined, GetObjectCommandInput, GetObjectCommandOutput>

/** `range` must not be empty. */
export function getObject(bucket: string, key: string, range: ByteRange | undefined): Download {
  return {
    description: `GetObject s3://${bucket}/${key}`,
    command: new GetObjectCommand({ Bucket: bucket, Key: key }),
    range: range && `bytes=${range.start}-${range.start + range.length - 1}`,
    read(head, body) {
      if (head.headers['content-type']?.startsWith('text/html') === true) throw notS3(head.origin, 'it returned a web page')
      return range === undefined ? readWholeObject(head, body) : readPart(head, body, range)
    },
    interpret(response) {
      if (response.status === 416 && range !== undefined) throw truncatedObject('the object', range, objectSize(response))
      if (!isSuccess(response)) return isMissingKey(response) ? { result: undefined } : undefined
      checkSize('the object', response.body.length)
      if (range === undefined || response.body.length === range.length) return { result: response.body }
      // Only a complete response with the whole object proves that the object, and not just the response, is short.
      if (response.status === 200 && isDelimited(response)) throw truncatedObject('the object', range, objectSize(response))
      throw invalidResponse(`has ${response.body.length} of the ${range.length} requested bytes`)
    },
  }
}

/** Other 404 responses come from a missing bucket or from a server that is not S3. */
export function isMissingKey({ status, document }: S3Response): boolean {
  return status === 404 && document?.code === 'NoSuchKey'
}

function readWholeObject(head: ResponseHead, body: AsyncIterable<Buffer>): Promise<Buffer> {
  if (head.status !== 200) throw invalidResponse(`has the status ${head.status} instead of 200`)
  if (!isDelimited(head)) throw invalidResponse('has no Content-Length, so truncation could not be detected')
  const length = objectSize(head)
  if (length === undefined) return readBounded(body, OBJECT_BYTES_MAX)
  checkSize('the object', length)
  return readRange(body, { start: 0, length })
}

function readPart(head: ResponseHead, body: AsyncIterable<Buffer>, range: ByteRange): Promise<Buffer> {
  const sizeBytes = objectSize(head)
  if (sizeBytes !== undefined && sizeBytes < range.start + range.length) throw truncatedObject('the object', range, sizeBytes)
  // A server that ignores the Range header sends the whole object.
  if (head.status === 200) return readRange(body, range)
  if (head.headers['content-range']?.startsWith(`bytes ${range.start}-`) !== true) throw invalidResponse('has a different range')
  return readRange(body, { start: 0, length: range.length })
}

/** The size of the whole object, if the response states it. */
function objectSize({ status, headers }: ResponseHead): number | undefined {
  const text = status === 200 ? headers['content-length'] : /\/(\d+)$/.exec(headers['content-range'] ?? '')?.[1]
  return text === undefined ? undefined : Number(text)
}

/** False if only the closing of the connection marks the end of the body. */
function isDelimited({ headers }: ResponseHead): boolean {
  return headers['content-length'] !== undefined || headers['transfer-encoding'] !== undefined
}

function invalidResponse(problem: string): TidemarkError {
  return new TidemarkError('ARCHIVE_UNAVAILABLE', `the response ${problem}; check the store and any proxy in front of it`)
}
