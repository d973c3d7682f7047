/** The operations that the archive needs from an object store. Keys are relative to the store's URL and use `/` as the separator. */
import type { ArchiveSettings } from '../../config/node-config.ts'
import type { IsPaced } from './pacing.ts'

export interface ObjectInfo {
  readonly key: string
  readonly sizeBytes: number
  /** When the object was written, by the store's clock. */
  readonly modifiedMs: number
}

export interface ByteRange {
  readonly start: number
  readonly length: number
}

/**
 * Each method retries transient failures a few times, and fails if a transfer makes no progress. It rejects with the signal's reason, or
 * with one of these errors:
 *
 * - `ARCHIVE_UNAVAILABLE`: the store is unreachable, stalled, throttling or failing.
 * - `ARCHIVE_MISCONFIGURED`: credentials are missing or rejected, the bucket does not exist, or the region or endpoint is wrong.
 * - `ARCHIVE_CORRUPT`: an object is shorter than the requested range.
 * - `INVALID_REQUEST`: a key is malformed, or an object is larger than 5 GiB.
 */
export interface ObjectStore {
  readonly url: string
  /** Stores the concatenation of `parts`. When it resolves, the object is complete and durable. A failure leaves no partial object. */
  put(key: string, parts: readonly Buffer[], signal: AbortSignal, isPaced?: IsPaced): Promise<void>
  /** Returns the whole object or exactly `range` of it, or undefined if the object does not exist. */
  get(key: string, range: ByteRange | undefined, signal: AbortSignal): Promise<Buffer | undefined>
  /** Yields every object whose key starts with `folder`, which ends with `/`, in no particular order. */
  list(folder: string, signal: AbortSignal): AsyncIterable<ObjectInfo>
  /**
   * Returns the names of the folders directly inside `folder`, which is empty or ends with `/`. Some S3 servers, such as SeaweedFS, still
   * list a folder for a while after its last object is deleted.
   */
  listFolders(folder: string, signal: AbortSignal): Promise<string[]>
  /** Deletes an object. An object that does not exist is not an error. */
  delete(key: string, signal: AbortSignal): Promise<void>
  /** Copies an object, inside the store if possible. Returns false if the source does not exist. */
  copy(source: ObjectStore, sourceKey: string, key: string, signal: AbortSignal): Promise<boolean>
  /** Releases the store's sockets. Requests in flight fail. */
  close(): void
}

export interface StoreOptions extends Partial<Pick<ArchiveSettings, 'addressing' | 'kmsKey' | 'storageClass'>> {
  /** `s3://bucket/prefix` or `file:///directory`. */
  readonly url: string
  /** The URL of an S3-compatible server. Undefined for that of the environment or the profile, or else Amazon S3. */
  readonly endpoint: string | undefined
  /** Undefined to take the region from the environment or the profile. */
  readonly region: string | undefined
}

export type OpenStore = (options: StoreOptions) => Promise<ObjectStore>

/** The number of requests that one operation sends to a store at a time. */
export const STORE_CONCURRENCY = 16
