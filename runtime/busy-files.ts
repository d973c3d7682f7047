/**
 * Retries file operations on Windows, where a file cannot be opened, renamed or removed while a virus scanner, an indexer or a backup
 * program has it open without sharing it. On other systems the same error codes are permanent.
 */
import { systemCodeOf } from './runtime.ts'

const BUSY_CODES: ReadonlySet<unknown> = new Set(['EPERM', 'EBUSY', 'EACCES'])

/** The backoff before each retry: about five seconds in total. */
const BACKOFFS_MS = [10, 20, 40, 80, 160, 320, 640, 1000, 1000, 1000, 1000]

export function retryWhileBusy<T>(operation: () => Promise<T>, retryCount = 0): Promise<T> {
  if (process.platform !== 'win32') return operation()
  return operation().catch(async (error: unknown) => {
    const backoffMs = backoffOrThrow(error, retryCount)
    await new Promise((resolve) => setTimeout(resolve, backoffMs))
    return retryWhileBusy(operation, retryCount + 1)
  })
}

/** Blocks the process between attempts, so it is only for short commands. */
export function retryWhileBusySync(operation: () => void): void {
  if (process.platform !== 'win32') return operation()
  for (let retryCount = 0; ; retryCount++) {
    try {
      return operation()
    } catch (error) {
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, backoffOrThrow(error, retryCount))
    }
  }
}

function backoffOrThrow(error: unknown, retryCount: number): number {
  const backoffMs = BACKOFFS_MS[retryCount]
  if (backoffMs === undefined || !BUSY_CODES.has(systemCodeOf(error))) throw error
  return backoffMs
}
