/** Helpers for reading and writing the files of a data directory, and for translating their errors. */
import { crc32c } from '../../protocol/records/crc32c.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { readSmallFile } from '../../runtime/atomic-file.ts'
import { thrownMessage } from '../../runtime/identity.ts'
import { type DirectoryHealth, isDiskBroken, isUnreadable, outOfFiles } from './directory-health.ts'
import { type Files, isOutOfFiles, systemCodeOf } from '../../runtime/runtime.ts'

/** Durably creates a directory and any missing parents. */
export async function makeDurableDirectory(files: Files, path: string): Promise<void> {
  const missing: string[] = []
  let present = path
  while (present !== '' && (await files.stat(present)) === undefined) {
    missing.push(present)
    present = parentOf(present)
  }
  await files.makeDirectory(path)
  for (const created of missing) await files.syncDirectory(parentOf(created))
}

function parentOf(path: string): string {
  const end = path.replace(/\/+$/, '').lastIndexOf('/')
  return end < 0 ? '.' : path.slice(0, end) || '/'
}

const VERSION = 2
const VERSION_WITHOUT_CRC = 1
/** The version of the identity file while the data directory has a journal. Releases that would ignore the journal refuse it. */
export const VERSION_WITH_JOURNAL = 3

/**
 * Serializes an object as a JSON file. The last field is a CRC-32C of the text without that field, which detects flipped bits. Version 1
 * had no checksum.
 */
export function jsonFile(fields: object, version: number = VERSION): Buffer {
  const sealed = { version, ...fields }
  return Buffer.from(`${JSON.stringify({ ...sealed, crc: checksumOf(sealed) })}\n`)
}

/** Parses the output of `jsonFile`. Returns undefined if the content is corrupt or has an unsupported version. */
export function parseJsonFile(content: Buffer, versionMax: number = VERSION): Record<string, unknown> | undefined {
  let value: unknown
  try {
    value = JSON.parse(content.toString('utf8'))
  } catch {
    return undefined
  }
  if (typeof value !== 'object' || value === null) return undefined
  const { crc, ...sealed } = value as Record<string, unknown>
  const hasCrc = sealed.version === VERSION || sealed.version === versionMax
  const isValid = hasCrc ? crc === checksumOf(sealed) : sealed.version === VERSION_WITHOUT_CRC && crc === undefined
  return isValid ? sealed : undefined
}

/**
 * Stands in for the content of a file whose read failed with an I/O error. It is not valid in any file format, so callers treat the file as
 * corrupt.
 */
const UNREADABLE = Buffer.of(0)

/**
 * Reads one of a log's small files, such as its checkpoint or an index. Returns undefined if the file does not exist, and `UNREADABLE`
 * after an I/O error.
 */
export async function readLogFile(files: Files, path: string): Promise<Buffer | undefined> {
  try {
    return await readSmallFile(files, path)
  } catch (error) {
    if (!isUnreadable(error)) throw error
    return UNREADABLE
  }
}

/** Explains why a file's content is invalid, as a phrase that follows the file's path in an error message. */
export function whyUnreadable(content: Buffer, versionMax: number = VERSION): string {
  if (content === UNREADABLE) return 'cannot be read from the disk'
  const version = /^\{"version":(\d{1,9}),/.exec(content.toString('latin1'))?.[1]
  if (version !== undefined && Number(version) > versionMax)
    return `has format version ${version}, but this tidemark supports up to ${versionMax}: it was written by a newer version, or is damaged`
  return 'is damaged, or has an unsupported version'
}

function checksumOf(fields: object): number {
  return crc32c(Buffer.from(JSON.stringify(fields)))
}

/** Runs `work` and converts system errors to a `TidemarkError` that includes `path`. Reports a full or failed disk to `health`. */
export async function withStorageErrors<T>(path: string, work: () => Promise<T>, health?: DirectoryHealth): Promise<T> {
  try {
    return await work()
  } catch (error) {
    if (TidemarkError.is(error)) throw error
    if (isDiskBroken(error)) health?.fail(path, error)
    if (isOutOfFiles(error)) throw outOfFiles(error, path)
    const code = systemCodeOf(error)
    const message = thrownMessage(error)
    if (code === 'ELOCKED') throw new TidemarkError('DATA_DIR_LOCKED', `${path} is in use: ${message}`, { cause: error })
    if (code === 'ENOSPC' || code === 'EDQUOT') {
      health?.markFull(error)
      throw new TidemarkError('DISK_FULL', `${path}: ${message}`, { cause: error, outcome: 'failed' })
    }
    if (code === undefined) throw error
    throw new TidemarkError('DATA_DIR_INVALID', `${path}: ${message}`, { cause: error })
  }
}
