/**
 * Tracks whether a data directory is writable. It has three states:
 *
 * - Healthy.
 * - Full: appends fail with `DISK_FULL` unless they may use the reserve (`reserve.ts`). Reads and deletions continue. The state clears
 *   when space is freed. The node reports `missingBytes` to the controller, which moves leadership to nodes with free space.
 * - Failed, permanently: a write or fsync failed. The kernel may have dropped dirty pages, so nothing is retried or written again. Durable
 *   data can still be read.
 *
 * Two errors do not change the state. Running out of file descriptors fails only the operations that open a file, with `BUSY`. A read error
 * counts as corruption of that one file (`isUnreadable`).
 */
import { TidemarkError } from '../../protocol/errors.ts'
import { sleep } from '../../protocol/retry.ts'
import { formatSize } from '../../protocol/text/units.ts'
import { isError, thrownMessage } from '../../runtime/identity.ts'
import { type Files, isOutOfFiles, type Runtime } from '../../runtime/runtime.ts'
import { DiskLatency } from './disk-latency.ts'
import { RESERVE_LEFT, type ReserveUse } from './reserve.ts'

/** Interval between free space checks while the directory is full or being written. */
const CHECK_EVERY_MS = 1000

const MiB = 1024 * 1024

/**
 * After the disk was full, writes resume when free space exceeds the reserve (`limits.disk_min_free`) by this much, or by half the reserve
 * if that is larger.
 */
const RESUME_BYTES_MIN = 4 * MiB

/**
 * After a write runs out of space, the disk is reported to the controller as full for at least this long. A free space check cannot detect
 * an exhausted disk quota or inode table.
 */
const REPORT_FULL_MS = 10_000

/** Delay between attempts to open a directory for fsync. */
const OPEN_RETRY_MS = 100

export class DirectoryHealth {
  readonly #path: string
  readonly #runtime: Runtime
  readonly #files: Files
  readonly #minFreeBytes: number
  /** The free space at which writes resume after the disk was full. */
  readonly #resumeBytes: number
  readonly #onFailure: (error: TidemarkError) => void
  #failure: TidemarkError | undefined
  #full: TidemarkError | undefined
  /** Free bytes as of the last check, or 0 if a write has run out of space since. */
  #freeBytes = 0
  /** The appends that are queued, and those that `#freeBytes` may not reflect. A second of appends can exceed the whole reserve. */
  #queuedBytes = 0
  #uncheckedBytes = 0
  #reportFullUntilMs = Number.NEGATIVE_INFINITY
  #nextCheckMs = 0
  #isChecking = false
  readonly latency: DiskLatency

  constructor(path: string, runtime: Runtime, minFreeBytes: number, onFailure: (error: TidemarkError) => void) {
    this.#path = path
    this.#runtime = runtime
    this.#files = runtime.files
    this.latency = new DiskLatency(runtime.clock)
    this.#minFreeBytes = minFreeBytes
    this.#resumeBytes = minFreeBytes + Math.max(RESUME_BYTES_MIN, Math.ceil(minFreeBytes / 2))
    this.#onFailure = onFailure
  }

  /** The error that marked the directory as failed, if any. */
  get failure(): TidemarkError | undefined {
    return this.#failure
  }

  get isFull(): boolean {
    return this.#full !== undefined
  }

  /** The current failure or disk-full error, for health checks. May start a free space check. */
  get error(): TidemarkError | undefined {
    if (this.#full !== undefined) this.#checkSpaceIfDue()
    return this.#failure ?? this.#full
  }

  /** Bytes that must be freed before appends resume, or undefined if there is enough space. May start a free space check. */
  get missingBytes(): number | undefined {
    this.#checkSpaceIfDue()
    if (this.#full === undefined && this.#runtime.clock.monotonic() >= this.#reportFullUntilMs) return undefined
    return Math.max(1, this.#resumeBytes - this.#freeBytes)
  }

  /** The free space above the level at which the directory is safely writable, as of the last check. */
  get spareBytes(): number {
    return Math.max(0, Math.min(this.#freeBytes - this.#resumeBytes, Number.MAX_SAFE_INTEGER))
  }

  /** Throws if the directory is failed, or if it is full and `bytes` do not fit into the part of the reserve that `use` may take. */
  checkWritable(use?: ReserveUse, bytes = 0): void {
    if (this.#failure !== undefined) throw this.#failure
    this.#checkSpaceIfDue()
    if (this.#full !== undefined && (use === undefined || !this.hasReserve(use, bytes))) throw this.#full
  }

  hasReserve(use: ReserveUse, bytes = 0): boolean {
    return this.#minFreeBytes > 0 && this.#freeBytes - this.#uncheckedBytes - bytes > this.#minFreeBytes * RESERVE_LEFT[use]
  }

  /** Called when a log queues an append. Checks the free space at once if the append may reach the reserve. */
  queued(bytes: number): void {
    this.#queuedBytes += bytes
    this.#uncheckedBytes += bytes
    if (this.#full !== undefined || this.#freeBytes < this.#minFreeBytes || this.#expectedFreeBytes >= this.#minFreeBytes) return
    this.#nextCheckMs = 0
    this.#checkSpaceIfDue()
  }

  /** Called when queued appends have been written or discarded. */
  dequeued(bytes: number): void {
    this.#queuedBytes -= bytes
  }

  checkNotFailed(): void {
    if (this.#failure !== undefined) throw this.#failure
  }

  /** Throws `DISK_FULL` if writing `bytes` would reduce free space below the reserve, or below the part that `use` must leave. */
  async checkFreeSpace(bytes: number, use?: ReserveUse): Promise<void> {
    const freeBytes = await this.#files.freeBytes(this.#path)
    const reservedBytes = Math.ceil(this.#minFreeBytes * (use === undefined ? 1 : RESERVE_LEFT[use]))
    if (freeBytes - bytes >= reservedBytes) return
    throw this.#fullError(`${this.#path} has ${freeBytes} bytes free, but ${bytes} are needed and ${reservedBytes} are reserved`, undefined)
  }

  fail(what: string, cause: unknown): void {
    if (this.#failure !== undefined) return
    const message = thrownMessage(cause)
    this.#failure = new TidemarkError('STORAGE_FAILED', `${what}: ${message}`, { cause, outcome: 'indeterminate' })
    this.#runtime.log.error('storage.failed', { path: this.#path, error: this.#failure.message })
    this.#onFailure(this.#failure)
  }

  /** Records that a write ran out of space. Returns the error for the appends that are rolled back. */
  markFull(cause: unknown): TidemarkError {
    const nowMs = this.#runtime.clock.monotonic()
    if (this.#full === undefined) this.#runtime.log.warn('disk.full', { path: this.#path, freeBytes: 0, missingBytes: this.#resumeBytes })
    this.#full ??= this.#fullError(`${this.#path} has no space left`, cause)
    this.#freeBytes = 0
    this.#nextCheckMs = nowMs + CHECK_EVERY_MS
    this.#reportFullUntilMs = nowMs + REPORT_FULL_MS
    return this.#full
  }

  /**
   * Syncs a directory after a rename that determines which files belong to a log. If the fsync fails, that set of files is unknown, so the
   * data directory is marked as failed.
   */
  async syncDirectory(directory: string): Promise<void> {
    try {
      await this.#files.syncDirectory(directory)
    } catch (error) {
      if (!isOutOfFiles(error)) {
        this.fail(`${directory}: syncing the directory failed`, error)
        throw error
      }
      // Running out of file descriptors means that the open failed and no fsync was attempted, so a retry is safe.
      await sleep(OPEN_RETRY_MS, this.#runtime.timers)
      await this.syncDirectory(directory)
    }
  }

  get #expectedFreeBytes(): number {
    return Math.max(0, this.#freeBytes - this.#uncheckedBytes)
  }

  /** Starts a free space check in the background if one is due. The previous result applies until it completes. */
  #checkSpaceIfDue(): void {
    const nowMs = this.#runtime.clock.monotonic()
    if (this.#isChecking || nowMs < this.#nextCheckMs) return
    this.#isChecking = true
    this.#nextCheckMs = nowMs + CHECK_EVERY_MS
    const writtenBytes = this.#uncheckedBytes - this.#queuedBytes
    this.#files.freeBytes(this.#path).then(
      (freeBytes) => this.#updateFreeBytes(freeBytes, writtenBytes),
      // If free space cannot be determined, keep accepting appends. A write will detect a full disk.
      () => {
        this.#isChecking = false
      },
    )
  }

  /** `writtenBytes` of the unchecked appends were written before the check began. */
  #updateFreeBytes(measuredBytes: number, writtenBytes: number): void {
    this.#isChecking = false
    this.#freeBytes = measuredBytes
    this.#uncheckedBytes -= writtenBytes
    const freeBytes = this.#expectedFreeBytes
    const wasFull = this.#full !== undefined
    if (freeBytes >= (wasFull ? this.#resumeBytes : this.#minFreeBytes)) {
      this.#full = undefined
      if (wasFull) this.#runtime.log.info('disk.has-space', { path: this.#path, freeBytes })
      return
    }
    const missingBytes = this.#resumeBytes - freeBytes
    const left = formatSize(Math.floor(freeBytes / MiB) * MiB)
    const missing = formatSize(Math.ceil(missingBytes / MiB) * MiB)
    const limit = `limits.disk_min_free reserves ${formatSize(this.#minFreeBytes)}`
    this.#full = this.#fullError(`${this.#path} has ${left} left, ${limit}; free ${missing} more to resume writes`, this.#full?.cause)
    if (!wasFull) this.#runtime.log.warn('disk.full', { path: this.#path, freeBytes, missingBytes })
  }

  #fullError(message: string, cause: unknown): TidemarkError {
    return new TidemarkError('DISK_FULL', message, { cause, retryAfterMs: CHECK_EVERY_MS, outcome: 'failed' })
  }
}

/** Whether a write failed because the disk or the disk quota is full. */
export function isDiskFull(error: unknown): boolean {
  return isError(error) && 'code' in error && (error.code === 'ENOSPC' || error.code === 'EDQUOT') && !isSyncFailed(error)
}

export function outOfFiles(cause: unknown, directory: string): TidemarkError {
  const message = `${directory}: no file descriptor is free: ${thrownMessage(cause)}`
  return new TidemarkError('BUSY', message, { cause, retryAfterMs: CHECK_EVERY_MS, outcome: 'failed' })
}

/** Whether the error indicates a device failure rather than a bad request. */
export function isDiskBroken(error: unknown): boolean {
  if (!(isError(error) && 'code' in error)) return false
  return error.code === 'EIO' || error.code === 'EROFS' || error.code === 'ENXIO' || isSyncFailed(error)
}

/**
 * Whether a read failed with an I/O error. Like a flipped bit, this counts as corruption of one file and does not affect other files or
 * writes.
 */
export function isUnreadable(error: unknown): error is Error {
  return isError(error) && 'code' in error && error.code === 'EIO'
}

/**
 * Whether the error came from an fsync. The kernel may then have dropped the dirty pages, so a successful retry would not prove durability.
 */
function isSyncFailed(error: Error): boolean {
  return 'syscall' in error && (error.syscall === 'fdatasync' || error.syscall === 'fsync')
}

/** Converts a system error to a `TidemarkError`. Returns other errors unchanged. */
export function asStorageError(error: unknown, directory: string): unknown {
  if (TidemarkError.is(error) || !(isError(error) && 'code' in error)) return error
  if (isOutOfFiles(error)) return outOfFiles(error, directory)
  return new TidemarkError('STORAGE_FAILED', `${directory}: ${error.message}`, { cause: error })
}
