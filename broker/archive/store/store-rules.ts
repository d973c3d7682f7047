/** The validation and the behaviour that all object stores share. */
import { TidemarkError } from '../../../protocol/errors.ts'
import type { ByteRange, ObjectStore } from './object-store.ts'

/** The limit of a single S3 PUT or CopyObject request. */
export const OBJECT_BYTES_MAX = 5 * 1024 ** 3

/** The folder in which the file store writes incomplete objects. No store accepts it in a key. */
export const TEMPORARY_FOLDER = '.tidemark-tmp'

const FORBIDDEN_SEGMENTS = new Set(['', '.', '..', TEMPORARY_FOLDER])

/** Rejects a key that could address something outside the store. Keys are untrusted input, because they come from stored manifests. */
export function checkKey(key: string): void {
  if (!isValidKey(key)) throw new TidemarkError('INVALID_REQUEST', `${JSON.stringify(key)} is not a valid object key`)
}

export function checkFolder(folder: string): void {
  if (folder !== '' && !(folder.endsWith('/') && isValidKey(folder.slice(0, -1))))
    throw new TidemarkError('INVALID_REQUEST', `${JSON.stringify(folder)} is not a valid folder of an object store`)
}

export function isValidKey(key: string): boolean {
  return !/[\p{Cc}\p{Cs}\\]/u.test(key) && !key.split('/').some((segment) => FORBIDDEN_SEGMENTS.has(segment))
}

export function checkRange({ start, length }: ByteRange): void {
  if (![start, length].every((value) => Number.isSafeInteger(value) && value >= 0) || length > OBJECT_BYTES_MAX)
    throw new TidemarkError('INVALID_REQUEST', `${length} bytes at position ${start} is not a valid range of an object`)
}

export function checkSize(url: string, sizeBytes: number): void {
  if (sizeBytes > OBJECT_BYTES_MAX)
    throw new TidemarkError('INVALID_REQUEST', `${url} has ${sizeBytes} bytes, but an object can have at most 5 GiB`)
}

export function truncatedObject(url: string, { start, length }: ByteRange, sizeBytes: number | undefined): TidemarkError {
  const actual = sizeBytes === undefined ? 'is shorter' : `has only ${sizeBytes}`
  return new TidemarkError('ARCHIVE_CORRUPT', `${url} is truncated: it should have at least ${start + length} bytes, but ${actual}`)
}

/** Copies an object by downloading and uploading it. Returns false if the source does not exist. */
export async function copyThroughMemory(
  source: ObjectStore,
  sourceKey: string,
  target: ObjectStore,
  key: string,
  signal: AbortSignal,
): Promise<boolean> {
  const content = await source.get(sourceKey, undefined, signal)
  if (content !== undefined) await target.put(key, [content], signal)
  return content !== undefined
}
