/** Atomic replacement of small files: after a crash, the file has either its old or its new content. */
import { isError } from './identity.ts'
import type { FileHandle, Files } from './runtime.ts'

const TEMPORARY_SUFFIX = '.tmp'

/** A file that is larger than this is considered corrupt. */
const SMALL_FILE_BYTES_MAX = 256 * 1024 * 1024

/** Replaces the file `directory/name`. The new content is durable when the promise resolves. */
export async function writeFileAtomic(files: Files, directory: string, name: string, content: Buffer): Promise<void> {
  await replaceFile(files, directory, name, content)
  await files.syncDirectory(directory)
}

/** Like `writeFileAtomic`, but leaves the directory sync to the caller, so that one sync can cover several files. */
export function replaceFile(files: Files, directory: string, name: string, content: Buffer): Promise<void> {
  return replaceFileWith(files, directory, name, (handle) => handle.write([content], 0))
}

/** Like `replaceFile`, for content that `write` produces in parts. */
export async function replaceFileWith(
  files: Files,
  directory: string,
  name: string,
  write: (handle: FileHandle) => Promise<unknown>,
): Promise<void> {
  const path = `${directory}/${name}`
  const temporary = `${path}${TEMPORARY_SUFFIX}`
  await files.remove(temporary)
  const handle = await files.open(temporary, 'create')
  try {
    await write(handle)
    await handle.datasync()
  } finally {
    await handle.close()
  }
  await files.rename(temporary, path)
}

/** Reads the whole file. Returns undefined if it does not exist or is implausibly large. */
export async function readSmallFile(files: Files, path: string): Promise<Buffer | undefined> {
  let handle: FileHandle
  try {
    handle = await files.open(path, 'read')
  } catch (error) {
    if (isError(error) && 'code' in error && error.code === 'ENOENT') return undefined
    throw error
  }
  try {
    const { sizeBytes } = await handle.stat()
    if (sizeBytes > SMALL_FILE_BYTES_MAX) return undefined
    const content = Buffer.alloc(sizeBytes)
    const count = await handle.read(content, 0, sizeBytes, 0)
    return content.subarray(0, count)
  } finally {
    await handle.close()
  }
}

export function isTemporary(name: string): boolean {
  return name.endsWith(TEMPORARY_SUFFIX)
}
