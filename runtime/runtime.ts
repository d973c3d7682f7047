/**
 * The interfaces through which tidemark accesses time, timers, randomness, files and logging.
 *
 * Protocol logic receives them in an injected `Runtime` and never uses globals. `node.ts` has the production implementations, `testing/`
 * has in-memory files, and the simulation has virtual ones. The comments below specify the behaviour of every implementation, and
 * `test/conformance/` runs the same suite against each.
 */
import { isError } from './identity.ts'

/** A wall clock and a monotonic clock. The wall clock may jump, so deadlines use the monotonic one. */
export interface Clock {
  /** Wall-clock time in milliseconds since 1970, an integer. May jump, also backwards. For timestamps only. */
  now(): number
  /** Milliseconds since an arbitrary start, fractional, never decreasing. For deadlines, sessions and measurements. */
  monotonic(): number
}

/** A handle to a scheduled callback. Cancelling it twice, or after the callback has run, does nothing. */
export interface Timer {
  cancel(): void
}

export interface Timers {
  /** Calls `run` once, no earlier than `delayMs` from now. The caller owns the timer and must cancel it when closing. */
  after(delayMs: number, run: () => void): Timer
  /** Calls `run` every `periodMs` until cancelled. Calls never overlap, because `run` is synchronous. */
  every(periodMs: number, run: () => void): Timer
  /** Calls `run` after the I/O events that are already pending (one turn of the event loop). Useful for batching the work of one turn. */
  nextTurn(run: () => void): void
}

export interface Random {
  /** Uniform in [0, 1). */
  float(): number
  /** `count` unpredictable bytes. */
  bytes(count: number): Buffer
}

/** The metadata of a file or directory that the storage layer uses. */
export interface FileStat {
  readonly isDirectory: boolean
  readonly sizeBytes: number
  readonly modifiedMs: number
}

/**
 * `read` and `readWrite` require the file to exist. `create` opens it for reading and writing, creates it if necessary, and does not
 * truncate it.
 */
export type OpenMode = 'read' | 'readWrite' | 'create'

/**
 * An open file. All I/O is positional, so operations may run concurrently; the caller must order overlapping writes. After `close`, every
 * call rejects.
 */
export interface FileHandle {
  readonly path: string
  /**
   * Reads up to `length` bytes at `position` into `buffer` at `offset`. Returns
   * the number read, which is short only at the end of the file.
   */
  read(buffer: Buffer, offset: number, length: number, position: number): Promise<number>
  /**
   * Writes all `buffers` contiguously at `position`. Resolves when every byte is in the page cache (visible to readers, but not durable).
   * On rejection, any prefix may have been written. The buffers must not be modified until the promise settles.
   */
  write(buffers: readonly Buffer[], position: number): Promise<void>
  /**
   * Makes every write that settled before the call durable, including the file size but not its timestamps. After a rejection, any write
   * since the last successful sync may be lost, even if a later call succeeds: the kernel has dropped the dirty pages.
   */
  datasync(): Promise<void>
  /** Sets the size; a file that grows is filled with zeros. Durable after the next `datasync`. */
  truncate(sizeBytes: number): Promise<void>
  stat(): Promise<FileStat>
  close(): Promise<void>
}

/** An exclusive lock on a directory, against other processes and other holders in this process. */
export interface DirectoryLock {
  release(): Promise<void>
}

/**
 * Files and directories. Paths are absolute or relative to the working directory.
 *
 * Failures reject with an `Error` that has a Node.js error `code`: `ENOENT`, `EEXIST`, `ENOSPC`, `EIO`, `EMFILE`, `EACCES`, `EROFS`.
 *
 * Creating, renaming or removing a file is durable only after `syncDirectory` of its parent has resolved.
 *
 * Only the owner can access a new file or directory. With `sharedRoot`, it also gets the group permissions of that directory, as far as
 * the umask allows. Existing files keep their permissions.
 */
export interface Files {
  open(path: string, mode: OpenMode, sharedRoot?: string): Promise<FileHandle>
  /** Names in a directory, without `.` and `..`, in no particular order. */
  list(path: string): Promise<string[]>
  /** Returns the type, size and modification time of `path`, or undefined if it does not exist. */
  stat(path: string): Promise<FileStat | undefined>
  /** Creates the directory and its parents. Succeeds if it exists. */
  makeDirectory(path: string, sharedRoot?: string): Promise<void>
  /** Renames atomically within one file system, replacing `to` if it exists. */
  rename(from: string, to: string): Promise<void>
  /** Removes a file. Succeeds if it does not exist. */
  remove(path: string): Promise<void>
  /** Removes a directory recursively. Succeeds if it does not exist. */
  removeTree(path: string): Promise<void>
  syncDirectory(path: string): Promise<void>
  /**
   * Flushes the drive's write cache, using a scratch file in the directory `path`. It is needed for data that was synced outside this
   * interface, for example by a native database. Undefined on platforms where an ordinary sync already flushes the cache.
   */
  readonly flushDrive?: (path: string) => Promise<void>
  /** Bytes an unprivileged process may still write on the file system that holds `path`. */
  freeBytes(path: string): Promise<number>
  /** Capacity of the file system that holds `path`. */
  totalBytes(path: string): Promise<number>
  /**
   * Acquires the lock file at `path`. If another process holds it, rejects with `code: 'ELOCKED'` and a message that names the holder. A
   * lock left by a dead process is taken over.
   */
  lock(path: string): Promise<DirectoryLock>
}

/** The `code` of a Node.js error, such as `ENOENT`. Undefined if it has none. */
export function systemCodeOf(error: unknown): unknown {
  return isError(error) && 'code' in error ? error.code : undefined
}

/**
 * True if this process (`EMFILE`) or the whole system (`ENFILE`) is out of file descriptors. The error occurs when a file is opened, so
 * that file has not been changed.
 */
export function isOutOfFiles(error: unknown): boolean {
  return isError(error) && 'code' in error && (error.code === 'EMFILE' || error.code === 'ENFILE')
}

/** Structured logging. `event` is a stable name of the form `noun.verb-past`, such as `segment.rolled`. */
export interface Log {
  /** Logs a detail for diagnosis. */
  debug(event: string, fields?: Readonly<Record<string, unknown>>): void
  /** Logs an event of normal operation. */
  info(event: string, fields?: Readonly<Record<string, unknown>>): void
  /** Logs a problem that may need attention. */
  warn(event: string, fields?: Readonly<Record<string, unknown>>): void
  /** Logs a failure. */
  error(event: string, fields?: Readonly<Record<string, unknown>>): void
}

export interface MemoryLimits {
  /** The size at which the long-lived objects on the JavaScript heap end the process. */
  readonly heapBytes: number
  /** The memory of the container, or else of the machine. */
  readonly totalBytes: number
}

/** All I/O, time and randomness that protocol logic may use. */
export interface Runtime {
  readonly clock: Clock
  readonly timers: Timers
  readonly random: Random
  readonly files: Files
  readonly log: Log
  /** Returns undefined if the variable is unset or empty. Absent in a simulated runtime. */
  readonly environmentVariable?: (name: string) => string | undefined
  /** Absent in a simulated runtime. */
  readonly memoryLimits?: () => MemoryLimits
}
