/**
 * An object store in a directory, with one file per object. Several processes may share the directory.
 *
 * Deleting an object leaves its parent directories in place, because another process may be about to write to them.
 */
import { dirname } from 'node:path'
import { totalBytes } from '../../../protocol/bytes/buffers.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { type Files, type Runtime, systemCodeOf } from '../../../runtime/runtime.ts'
import type { FileLocation } from '../../config/archive-url.ts'
import type { ByteRange, ObjectInfo, ObjectStore } from './object-store.ts'
import {
  checkFolder,
  checkKey,
  checkRange,
  checkSize,
  copyThroughMemory,
  isValidKey,
  TEMPORARY_FOLDER,
  truncatedObject,
} from './store-rules.ts'

/** A temporary file that has not been modified for this long was left by a crashed process. */
const STALE_AFTER_MS = 60 * 60 * 1000

/** Node.js cannot read 2 GiB in one call. */
const READ_BYTES_MAX = 1024 ** 3

const MISCONFIGURATION_CODES = new Set<unknown>(['EACCES', 'EPERM', 'EROFS', 'ENOTDIR', 'EEXIST', 'ELOOP', 'ENAMETOOLONG', 'EXDEV'])

export class FileStore implements ObjectStore {
  readonly url: string
  readonly #root: string
  readonly #runtime: Runtime
  readonly #files: Files
  #hasSeenRoot = false
  #nextCleanupMs = Number.NEGATIVE_INFINITY

  constructor(location: FileLocation, runtime: Runtime) {
    this.url = location.url
    this.#root = location.directory
    this.#runtime = runtime
    this.#files = runtime.files
  }

  async put(key: string, parts: readonly Buffer[], signal: AbortSignal): Promise<void> {
    checkKey(key)
    checkSize(`${this.url}/${key}`, totalBytes(parts))
    await this.#run('write', key, signal, async () => {
      const isNewRoot = !(await this.#checkRoot())
      const path = `${this.#root}/${key}`
      const temporaries = `${this.#root}/${TEMPORARY_FOLDER}`
      await this.#files.makeDirectory(temporaries, this.#root)
      if (isNewRoot) await this.#files.syncDirectory(dirname(this.#root))
      this.#hasSeenRoot = true
      const temporary = `${temporaries}/${this.#runtime.random.bytes(16).toString('hex')}`
      try {
        await this.#writeFile(temporary, parts)
        await this.#removeStaleFiles(temporaries, temporary)
        signal.throwIfAborted()
        await this.#files.makeDirectory(dirname(path), this.#root)
        await this.#files.rename(temporary, path)
      } catch (error) {
        await this.#files.remove(temporary).catch(() => {})
        throw error
      }
      // Sync every ancestor, because a concurrent writer may have created one and not synced it yet.
      const folders = key.split('/').map((_, depth, segments) => [this.#root, ...segments.slice(0, depth)].join('/'))
      for (const folder of folders) await this.#files.syncDirectory(folder)
    })
  }

  async get(key: string, range: ByteRange | undefined, signal: AbortSignal): Promise<Buffer | undefined> {
    checkKey(key)
    if (range !== undefined) checkRange(range)
    return await this.#run('read', key, signal, async () => {
      const handle = await this.#unlessMissing(this.#files.open(`${this.#root}/${key}`, 'read'))
      if (handle === undefined) return undefined
      try {
        const { sizeBytes, isDirectory } = await handle.stat()
        if (isDirectory) return undefined
        const { start, length } = range ?? { start: 0, length: sizeBytes }
        if (start + length > sizeBytes) throw truncatedObject(`${this.url}/${key}`, { start, length }, sizeBytes)
        checkSize(`${this.url}/${key}`, length)
        const content = Buffer.allocUnsafeSlow(length)
        for (let done = 0; done < length;) {
          const count = await handle.read(content, done, Math.min(length - done, READ_BYTES_MAX), start + done)
          if (count === 0) throw truncatedObject(`${this.url}/${key}`, { start, length }, start + done)
          done += count
        }
        return content
      } finally {
        await handle.close()
      }
    })
  }

  async *list(folder: string, signal: AbortSignal): AsyncGenerator<ObjectInfo> {
    checkFolder(folder)
    for (const name of await this.#namesIn(folder, signal)) {
      const key = folder + name
      const stat = await this.#run('list', key, signal, () => this.#unlessMissing(this.#files.stat(`${this.#root}/${key}`)))
      if (stat?.isDirectory === true) yield* this.list(`${key}/`, signal)
      else if (stat !== undefined) yield { key, sizeBytes: stat.sizeBytes, modifiedMs: Math.floor(stat.modifiedMs) }
    }
  }

  async listFolders(folder: string, signal: AbortSignal): Promise<string[]> {
    checkFolder(folder)
    const folders: string[] = []
    for (const name of await this.#namesIn(folder, signal)) {
      // As in S3, a folder exists only while it contains an object.
      const first = await this.list(`${folder}${name}/`, signal).next()
      if (first.done !== true) folders.push(name)
    }
    return folders.sort()
  }

  async delete(key: string, signal: AbortSignal): Promise<void> {
    checkKey(key)
    await this.#run('delete', key, signal, async () => {
      const path = `${this.#root}/${key}`
      const stat = await this.#unlessMissing(this.#files.stat(path))
      if (stat?.isDirectory !== false) return
      await this.#files.remove(path)
      await this.#files.syncDirectory(dirname(path))
    })
  }

  copy(source: ObjectStore, sourceKey: string, key: string, signal: AbortSignal): Promise<boolean> {
    return copyThroughMemory(source, sourceKey, this, key, signal)
  }

  close(): void {
    // No file stays open between operations.
  }

  async #namesIn(folder: string, signal: AbortSignal): Promise<string[]> {
    const path = `${this.#root}/${folder}`.slice(0, -1)
    const names = await this.#run('list', folder, signal, () => this.#unlessMissing(this.#files.list(path)))
    return names?.filter(isValidKey) ?? []
  }

  async #writeFile(path: string, parts: readonly Buffer[]): Promise<void> {
    const handle = await this.#files.open(path, 'create', this.#root)
    try {
      await handle.write(parts, 0)
      await handle.datasync()
    } finally {
      await handle.close()
    }
  }

  /** Ages are measured against `newFile`, because the clock of a file server can differ from that of this node. */
  async #removeStaleFiles(directory: string, newFile: string): Promise<void> {
    const { clock } = this.#runtime
    if (clock.monotonic() < this.#nextCleanupMs) return
    this.#nextCleanupMs = clock.monotonic() + STALE_AFTER_MS
    const nowMs = (await this.#files.stat(newFile))?.modifiedMs ?? 0
    for (const name of await this.#files.list(directory)) {
      const stat = await this.#files.stat(`${directory}/${name}`)
      if (stat?.isDirectory === false && stat.modifiedMs < nowMs - STALE_AFTER_MS) await this.#files.remove(`${directory}/${name}`)
    }
  }

  /** Returns undefined if the path of `lookup` does not exist, and throws if the cause is that the whole store is missing. */
  async #unlessMissing<T>(lookup: Promise<T>): Promise<T | undefined> {
    const found = await lookup.catch((error: unknown) => {
      if (systemCodeOf(error) !== 'ENOENT' && systemCodeOf(error) !== 'ENOTDIR') throw error
      return undefined
    })
    if (found === undefined) await this.#checkRoot()
    else this.#hasSeenRoot = true
    return found
  }

  /** Returns true if the root directory exists, and false if the first write may create it. */
  async #checkRoot(): Promise<boolean> {
    const wasSeen = this.#hasSeenRoot
    const stat = await this.#files.stat(this.#root)
    if (stat?.isDirectory === true) {
      this.#hasSeenRoot = true
      return true
    }
    if (stat !== undefined) throw new TidemarkError('ARCHIVE_MISCONFIGURED', `${this.#root} is not a directory; correct archive.url`)
    // An unmounted volume must not look like an empty archive.
    if (wasSeen) throw new TidemarkError('ARCHIVE_UNAVAILABLE', `the archive directory ${this.#root} has disappeared; check its volume`)
    const parent = dirname(this.#root)
    if ((await this.#files.stat(parent)) !== undefined) return false
    throw new TidemarkError(
      'ARCHIVE_MISCONFIGURED',
      `cannot use ${this.url}: the directory ${parent} does not exist; create or mount it, or correct archive.url`,
    )
  }

  /** Runs a file operation, and translates its errors to those of `ObjectStore`. */
  async #run<T>(verb: string, key: string, signal: AbortSignal, work: () => Promise<T>): Promise<T> {
    signal.throwIfAborted()
    try {
      return await work()
    } catch (error) {
      signal.throwIfAborted()
      if (TidemarkError.is(error)) throw error
      const failure = `cannot ${verb} ${this.url}/${key}: ${TidemarkError.from(error).message}`
      throw MISCONFIGURATION_CODES.has(systemCodeOf(error))
        ? new TidemarkError('ARCHIVE_MISCONFIGURED', `${failure}; check archive.url and the directory's permissions`, { cause: error })
        : new TidemarkError('ARCHIVE_UNAVAILABLE', failure, { cause: error })
    }
  }
}
