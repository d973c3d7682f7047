/** An object store in a bucket of Amazon S3 or a compatible server. */
import {
  CopyObjectCommand,
  DeleteObjectCommand,
  ListObjectsV2Command,
  type ListObjectsV2Output,
  type ListObjectsV2Request,
  PutObjectCommand,
  type PutObjectRequest,
  type StorageClass,
} from '@aws-sdk/client-s3'
import { extendedEncodeURIComponent } from '@smithy/core/protocols'
import { totalBytes } from '../../../protocol/bytes/buffers.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import type { Runtime, Timers } from '../../../runtime/runtime.ts'
import { parseArchiveEndpoint, type S3Location } from '../../config/archive-url.ts'
import { BodyHasher, piecesOf } from './body-slices.ts'
import type { ByteRange, ObjectInfo, ObjectStore, StoreOptions } from './object-store.ts'
import type { IsPaced } from './pacing.ts'
import { isSuccess } from './response-body.ts'
import { S3Client, type S3Response } from './s3-client.ts'
import { getObject, isMissingKey } from './s3-download.ts'
import { isAmbiguous, notS3 } from './s3-errors.ts'
import { resolveRegion } from './s3-credentials.ts'
import { invalidListing, type ListPage, parseListPage } from './s3-listing.ts'
import { signPayload } from './s3-sdk.ts'
import { checkFolder, checkKey, checkRange, checkSize, copyThroughMemory, isValidKey } from './store-rules.ts'

type Query = Pick<ListObjectsV2Request, 'Delimiter' | 'ContinuationToken' | 'StartAfter'>
type CopyOutcome = 'copied' | 'missing' | 'unsupported'

const NO_BYTES: ByteRange = { start: 0, length: 0 }

export async function openS3Store(location: S3Location, options: StoreOptions, runtime: Runtime): Promise<ObjectStore> {
  const endpoint = options.endpoint === undefined ? undefined : parseArchiveEndpoint(options.endpoint)
  return new S3Store(location, { ...options, endpoint, region: await resolveRegion(options.region) }, runtime)
}

class S3Store implements ObjectStore {
  readonly url: string
  readonly #bucket: string
  readonly #prefix: string
  readonly #endpoint: string | undefined
  readonly #client: S3Client
  readonly #timers: Timers
  readonly #hasher: BodyHasher
  /** The attributes of new objects. A copy does not inherit them from its source. */
  readonly #attributes: Pick<PutObjectRequest, 'ServerSideEncryption' | 'SSEKMSKeyId' | 'StorageClass'>

  constructor(location: S3Location, options: StoreOptions & { readonly region: string }, runtime: Runtime) {
    const { endpoint, kmsKey = '', storageClass = '' } = options
    this.url = location.url
    this.#bucket = location.bucket
    this.#prefix = location.prefix
    this.#endpoint = endpoint
    this.#client = new S3Client(options, runtime)
    this.#timers = runtime.timers
    this.#hasher = new BodyHasher(runtime.timers)
    this.#attributes = {
      ...(kmsKey !== '' && { ServerSideEncryption: 'aws:kms', SSEKMSKeyId: kmsKey }),
      // Compatible servers have classes that the SDK does not list.
      ...(storageClass !== '' && { StorageClass: storageClass as StorageClass }),
    }
  }

  async put(key: string, parts: readonly Buffer[], signal: AbortSignal, isPaced?: IsPaced): Promise<void> {
    checkKey(key)
    checkSize(`${this.url}/${key}`, totalBytes(parts))
    const sha256 = await this.#hasher.hash(parts, signal, isPaced)
    const input = { ...this.#target(key), ...this.#attributes, ContentType: 'application/octet-stream', ContentLength: totalBytes(parts) }
    // Object Lock requires a checksum. SHA-256 costs nothing, because the signature needs it too.
    const checksum = { ChecksumAlgorithm: 'SHA256', ChecksumSHA256: Buffer.from(sha256, 'hex').toString('base64') } as const
    const command = new PutObjectCommand({ ...input, ...((await this.#client.sendsChecksums()) && checksum) })
    command.middlewareStack.add(signPayload(sha256), { step: 'build' })
    const request = {
      description: `PutObject ${this.url}/${key}`,
      command,
      content: () => piecesOf(parts, this.#timers, isPaced),
      // A server that responds 200 to every request must not be mistaken for one that has stored the object.
      interpret: (response: S3Response) =>
        isSuccess(response) && response.headers['etag'] !== undefined ? { result: undefined } : undefined,
    }
    try {
      await this.#client.send(request, signal)
    } catch (error) {
      if (!TidemarkError.is(error) || !isAmbiguous(error)) throw error
      // A read of the same key is likely to fail for the same reason, and to report it.
      const probed = await this.get(key, NO_BYTES, signal).catch((probeError: unknown) => probeError)
      signal.throwIfAborted()
      if (!TidemarkError.is(probed) || probed.code !== 'ARCHIVE_MISCONFIGURED') throw error
      throw new TidemarkError(probed.code, `${request.description} failed, and so did ${probed.message}`)
    }
  }

  async get(key: string, range: ByteRange | undefined, signal: AbortSignal): Promise<Buffer | undefined> {
    checkKey(key)
    if (range !== undefined) checkRange(range)
    if (range?.length !== 0) return await this.#client.send(getObject(this.#bucket, this.#prefix + key, range), signal)
    // HTTP has no empty range, so read one byte. HEAD would not distinguish a missing key from a missing bucket.
    try {
      return (await this.get(key, { start: Math.max(0, range.start - 1), length: 1 }, signal))?.subarray(0, 0)
    } catch (error) {
      if (range.start === 0 && TidemarkError.is(error) && error.code === 'ARCHIVE_CORRUPT') return Buffer.alloc(0)
      throw error
    }
  }

  async *list(folder: string, signal: AbortSignal): AsyncGenerator<ObjectInfo> {
    for await (const { objects } of this.#pages(folder, {}, signal))
      for (const object of objects) {
        const key = object.key.slice(this.#prefix.length)
        // This skips the folder markers that other tools create, whose keys end with a slash.
        if (isValidKey(key)) yield { ...object, key }
      }
  }

  async listFolders(folder: string, signal: AbortSignal): Promise<string[]> {
    const names = new Set<string>()
    for await (const { prefixes } of this.#pages(folder, { Delimiter: '/' }, signal))
      for (const prefix of prefixes) names.add(prefix.slice(this.#prefix.length + folder.length, -1))
    return [...names].filter(isValidKey).sort()
  }

  async delete(key: string, signal: AbortSignal): Promise<void> {
    checkKey(key)
    const request = {
      description: `DeleteObject ${this.url}/${key}`,
      // Without a version id, a versioned bucket adds a delete marker, which Object Lock permits.
      command: new DeleteObjectCommand(this.#target(key)),
      interpret: (response: S3Response) =>
        (isSuccess(response) && response.body.length === 0) || isMissingKey(response) ? { result: undefined } : undefined,
    }
    await this.#client.send(request, signal)
  }

  async copy(source: ObjectStore, sourceKey: string, key: string, signal: AbortSignal): Promise<boolean> {
    checkKey(sourceKey)
    checkKey(key)
    if (!(source instanceof S3Store) || source.#endpoint !== this.#endpoint) return copyThroughMemory(source, sourceKey, this, key, signal)
    const sourceExists = async (): Promise<boolean> => (await source.get(sourceKey, NO_BYTES, signal)) !== undefined
    // S3 refuses to copy an object onto itself.
    if (`${source.url}/${sourceKey}` === `${this.url}/${key}`) return sourceExists()
    const outcome = await this.#copyObject(source, sourceKey, key, signal).catch(async (error: unknown) => {
      // Not every server reports a missing source as NoSuchKey, and NoSuchBucket does not say which bucket is missing.
      if (TidemarkError.is(error) && error.code === 'ARCHIVE_MISCONFIGURED' && !(await sourceExists())) return 'missing'
      throw error
    })
    return outcome === 'unsupported' ? copyThroughMemory(source, sourceKey, this, key, signal) : outcome === 'copied'
  }

  close(): void {
    this.#client.close()
  }

  #copyObject(source: S3Store, sourceKey: string, key: string, signal: AbortSignal): Promise<CopyOutcome> {
    const CopySource = `/${source.#bucket}/${source.#prefix}${sourceKey}`.split('/').map(extendedEncodeURIComponent).join('/')
    const request = {
      description: `CopyObject ${source.url}/${sourceKey} to ${this.url}/${key}`,
      command: new CopyObjectCommand({ ...this.#target(key), ...this.#attributes, CopySource }),
      interpret(response: S3Response): { result: CopyOutcome } | undefined {
        if (isMissingKey(response)) return { result: 'missing' }
        if (response.status === 501) return { result: 'unsupported' }
        if (!isSuccess(response) || response.document !== undefined) return undefined
        // S3 sends the status 200 when the copy starts. Only the body tells whether it succeeded, and the SDK accepts a blank one.
        if (response.output !== undefined && response.body.includes('<CopyObjectResult')) return { result: 'copied' }
        throw new TidemarkError('ARCHIVE_UNAVAILABLE', 'the response ended before the copy was confirmed')
      },
    }
    return this.#client.send(request, signal)
  }

  async *#pages(folder: string, options: Query, signal: AbortSignal): AsyncGenerator<ListPage> {
    checkFolder(folder)
    let position: Query | undefined = {}
    let lastKey: string | undefined
    let resumedAfter: string | undefined
    while (position !== undefined) {
      const page: ListPage = await this.#listObjects(folder, { ...options, ...position }, signal)
      yield page
      const pageEnd = page.prefixes.at(-1) ?? page.objects.at(-1)?.key
      lastKey = pageEnd ?? lastKey
      if (page.nextToken !== undefined) position = { ContinuationToken: page.nextToken }
      else if (pageEnd === undefined && lastKey !== undefined && lastKey !== resumedAfter) {
        // SeaweedFS 4.09 issues tokens that lead to an empty last page although more keys exist, so confirm the end without a token.
        position = { StartAfter: lastKey }
        resumedAfter = lastKey
      } else position = undefined
    }
  }

  #listObjects(folder: string, query: Query, signal: AbortSignal): Promise<ListPage> {
    const token = query.ContinuationToken
    const prefix = this.#prefix + folder
    const request = {
      description: `ListObjectsV2 ${this.url}/${folder}`,
      command: new ListObjectsV2Command({ Bucket: this.#bucket, Prefix: prefix, EncodingType: 'url', ...query }),
      interpret: (response: S3Response<ListObjectsV2Output>) => {
        if (!isSuccess(response) || response.document !== undefined) return undefined
        if (response.output === undefined || !response.body.includes('</ListBucketResult>'))
          throw notS3(response.origin, 'the response is not a bucket listing')
        const page = parseListPage(response.output)
        if (token !== undefined && page.nextToken === token) throw invalidListing('the same continuation token as the previous page')
        if (page.objects.some(({ key }) => key === query.StartAfter)) throw invalidListing('a key that start-after excludes')
        if (![...page.objects.map(({ key }) => key), ...page.prefixes].every((key) => key.startsWith(prefix)))
          throw invalidListing('a key outside the requested prefix')
        return { result: page }
      },
    }
    return this.#client.send(request, signal)
  }

  #target(key: string): { readonly Bucket: string; readonly Key: string } {
    return { Bucket: this.#bucket, Key: this.#prefix + key }
  }
}
