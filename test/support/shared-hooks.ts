/** Hooks of helper modules. A worker that runs several test files evaluates a helper only once, so a plain hook would miss the later files. */
import { afterAll, afterEach } from 'vitest'

const cleanups: (() => unknown)[] = []
const fileCleanups: (() => unknown)[] = []

/** Like `afterEach`, for the current test file and for every later file of this worker. Call it when the helper module is loaded. */
export function afterEachInEveryFile(cleanup: () => unknown): void {
  cleanups.push(cleanup)
  afterEach(cleanup)
}

/** The same for `afterAll`. */
export function afterEveryFile(cleanup: () => unknown): void {
  fileCleanups.push(cleanup)
  afterAll(cleanup)
}

export function registerSharedHooks(): void {
  for (const cleanup of fileCleanups) afterAll(cleanup)
  for (const cleanup of cleanups) afterEach(cleanup)
}
