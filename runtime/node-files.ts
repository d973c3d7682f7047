/**
 * The production implementation of `Files`. File handles use Node's callback API, which has less overhead per call than the promise API.
 */
import fs from 'node:fs'
import { mkdir, open as openAsync, readdir, rename, rm, stat, statfs } from 'node:fs/promises'
import { retryWhileBusy } from './busy-files.ts'
import { takeLock } from './node-lock.ts'
import { dirname } from 'node:path'
import { type FileHandle, type Files, type FileStat, type OpenMode, systemCodeOf } from './runtime.ts'

const FLAGS: Readonly<Record<OpenMode, number>> = {
  read: fs.constants.O_RDONLY,
  readWrite: fs.constants.O_RDWR,
  create: fs.constants.O_RDWR | fs.constants.O_CREAT,
}

const PRIVATE_FILE = 0o600
const PRIVATE_DIRECTORY = 0o700

/** The kernel rejects a call with more buffers than this (IOV_MAX). */
const BUFFERS_PER_WRITE_MAX = 1024

/** The largest possible file descriptor. It is never in use, so calls with it fail with EBADF. */
const INVALID_FD = 2 ** 31 - 1

class NodeFileHandle implements FileHandle {
  readonly path: string
  /**
   * The file descriptor. `close` replaces it with `INVALID_FD`, because the OS may reuse the number and a second `close` would then close
   * another file.
   */
  #fd: number

  constructor(path: string, fd: number) {
    this.path = path
    this.#fd = fd
  }

  async read(buffer: Buffer, offset: number, length: number, position: number): Promise<number> {
    let done = 0
    while (done < length) {
      const count = await this.#readOnce(buffer, offset + done, length - done, position + done)
      if (count === 0) break
      done += count
    }
    return done
  }

  async write(buffers: readonly Buffer[], position: number): Promise<void> {
    let at = position
    for (let first = 0; first < buffers.length; first += BUFFERS_PER_WRITE_MAX) {
      const part = buffers.length <= BUFFERS_PER_WRITE_MAX ? buffers : buffers.slice(first, first + BUFFERS_PER_WRITE_MAX)
      at += await this.#writeAll(part, at)
    }
  }

  datasync(): Promise<void> {
    return new Promise((resolve, reject) => {
      fs.fdatasync(this.#fd, (error) => (error === null ? resolve() : reject(error)))
    })
  }

  truncate(sizeBytes: number): Promise<void> {
    return new Promise((resolve, reject) => {
      fs.ftruncate(this.#fd, sizeBytes, (error) => (error === null ? resolve() : reject(error)))
    })
  }

  stat(): Promise<FileStat> {
    return new Promise((resolve, reject) => {
      fs.fstat(this.#fd, (error, stats) => (error === null ? resolve(statOf(stats)) : reject(error)))
    })
  }

  close(): Promise<void> {
    const fd = this.#fd
    this.#fd = INVALID_FD
    return new Promise((resolve, reject) => {
      fs.close(fd, (error) => (error ? reject(error) : resolve()))
    })
  }

  #readOnce(buffer: Buffer, offset: number, length: number, position: number): Promise<number> {
    return new Promise((resolve, reject) => {
      fs.read(this.#fd, buffer, offset, length, position, (error, count) => (error === null ? resolve(count) : reject(error)))
    })
  }

  /** Repeats short writes until all bytes are written or an error occurs. A write can be short if the disk fills up or a signal arrives. */
  async #writeAll(buffers: readonly Buffer[], position: number): Promise<number> {
    let rest = buffers
    let done = 0
    while (rest.length > 0) {
      const count = await this.#writeOnce(rest, position + done)
      done += count
      rest = dropBytes(rest, count)
    }
    return done
  }

  #writeOnce(buffers: readonly Buffer[], position: number): Promise<number> {
    return new Promise((resolve, reject) => {
      fs.writev(this.#fd, buffers, position, (error, count) => (error === null ? resolve(count) : reject(error)))
    })
  }
}

async function open(path: string, mode: OpenMode, sharedRoot: string | undefined): Promise<FileHandle> {
  const permissions = sharedRoot === undefined ? PRIVATE_FILE : PRIVATE_FILE | ((await groupPermissionsOf(sharedRoot)) & 0o060)
  return new Promise((resolve, reject) => {
    fs.open(path, FLAGS[mode], permissions, (error, fd) => (error === null ? resolve(new NodeFileHandle(path, fd)) : reject(error)))
  })
}

/** The group's permission bits of a directory, or none if it does not exist. */
async function groupPermissionsOf(directory: string): Promise<number> {
  try {
    return (await stat(directory)).mode & 0o070
  } catch (error) {
    if (systemCodeOf(error) === 'ENOENT') return 0
    throw error
  }
}

function dropBytes(buffers: readonly Buffer[], count: number): readonly Buffer[] {
  let remaining = count
  let index = 0
  while (index < buffers.length && remaining >= (buffers[index] as Buffer).length) {
    remaining -= (buffers[index] as Buffer).length
    index++
  }
  if (index === buffers.length) return []
  return [(buffers[index] as Buffer).subarray(remaining), ...buffers.slice(index + 1)]
}

function statOf(stats: fs.Stats): FileStat {
  return { isDirectory: stats.isDirectory(), sizeBytes: stats.size, modifiedMs: stats.mtimeMs }
}

/**
 * Creates the missing directories one by one. Node's recursive `mkdir` loops forever if the system rejects a name with ENOENT, as it does
 * under /proc.
 */
async function makeDirectory(path: string, permissions: number): Promise<void> {
  try {
    await mkdir(path, permissions)
  } catch (error) {
    if (systemCodeOf(error) === 'EEXIST' && (await stat(path)).isDirectory()) return
    if (systemCodeOf(error) !== 'ENOENT' || dirname(path) === path) throw error
    await makeDirectory(dirname(path), permissions)
    await mkdir(path, permissions).catch((second: unknown) => {
      if (systemCodeOf(second) !== 'EEXIST') throw second
    })
  }
}

/**
 * Returns the `flushDrive` implementation, which only macOS needs: there, `fsync` returns while the data is still in the drive's cache.
 * Node's `fdatasync` uses F_FULLFSYNC on macOS, which flushes the whole cache. The implementation writes one byte to a scratch file first,
 * so that there is something to sync.
 */
export function flushOf(platform: NodeJS.Platform): NonNullable<Files['flushDrive']> | undefined {
  if (platform !== 'darwin') return undefined
  return async (path) => {
    const handle = await nodeFiles.open(`${path}/flushed`, 'create')
    try {
      await handle.write([Buffer.alloc(1)], 0)
      await handle.datasync()
    } finally {
      await handle.close()
    }
  }
}

const flushDrive = flushOf(process.platform)

export const nodeFiles: Files = {
  ...(flushDrive !== undefined && { flushDrive }),
  open: (path, mode, sharedRoot) => retryWhileBusy(() => open(path, mode, sharedRoot)),
  list: (path) => readdir(path),
  async stat(path) {
    try {
      return statOf(await retryWhileBusy(() => stat(path)))
    } catch (error) {
      if (systemCodeOf(error) === 'ENOENT') return undefined
      throw error
    }
  },
  async makeDirectory(path, sharedRoot) {
    const permissions = PRIVATE_DIRECTORY | (sharedRoot === undefined ? 0 : await groupPermissionsOf(sharedRoot))
    await retryWhileBusy(() => makeDirectory(path, permissions))
  },
  rename: (from, to) => retryWhileBusy(() => rename(from, to)),
  async remove(path) {
    await retryWhileBusy(() => rm(path, { force: true }))
  },
  async removeTree(path) {
    // On Windows, a directory is not empty until other programs have closed its removed files. `maxRetries` covers that error.
    await retryWhileBusy(() => rm(path, { recursive: true, force: true, maxRetries: process.platform === 'win32' ? 3 : 0 }))
  },
  async syncDirectory(path) {
    // Windows cannot open a directory, and makes directory entries durable without a sync.
    if (process.platform === 'win32') return
    const handle = await openAsync(path, 'r')
    try {
      await handle.sync()
    } finally {
      await handle.close()
    }
  },
  async freeBytes(path) {
    const { bavail, bsize } = await statfs(path)
    return bavail * bsize
  },
  async totalBytes(path) {
    const { blocks, bsize } = await statfs(path)
    return blocks * bsize
  },
  lock: takeLock,
}
