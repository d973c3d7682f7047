/**
 * Housekeeping after node startup: saves the code cache for the next start, then releases the memory that only startup needed.
 *
 * V8 keeps the heap that it has allocated, and a lightly loaded node never triggers another full collection. One forced collection while
 * the node is idle frees about an eighth of the process's memory.
 */
import { writeFileAtomic } from '../../runtime/atomic-file.ts'
import { nodeFiles } from '../../runtime/node-files.ts'
import { tuneBufferAccounting } from './external-memory.ts'
import { collectGarbage } from './garbage-limit.ts'
import { compiledCode } from '../kept-code.ts'

const POLL_INTERVAL_MS = 1000

/** Event loop utilization below which the node counts as idle. The collection blocks for tens of milliseconds. */
const IDLE_BELOW = 0.05

/** Runs the housekeeping once, as soon as the process is idle. If it has not run by then, `stop` still saves any missing code cache. */
export function releaseMemoryWhenIdle(): { stop(): Promise<void> } {
  let before = performance.eventLoopUtilization()
  let saved: Promise<void> | undefined
  const timer = setInterval(() => {
    const now = performance.eventLoopUtilization()
    const { utilization } = performance.eventLoopUtilization(now, before)
    before = now
    if (utilization >= IDLE_BELOW) return
    clearInterval(timer)
    saved = saveCodeCache(true)
    void saved.then(() => collectGarbage('last-resort'))
  }, POLL_INTERVAL_MS).unref()
  return {
    stop: () => {
      clearInterval(timer)
      saved ??= saveCodeCache(false)
      return saved
    },
  }
}

/** Write errors are ignored, because the next start can compile from source. */
async function saveCodeCache(isStartupComplete: boolean): Promise<void> {
  process.getBuiltinModule('node:module').flushCompileCache?.()
  // V8 accepts cached code only under the flags that it was created with, and the next start begins with the default flags.
  tuneBufferAccounting(false)
  const files = compiledCode(isStartupComplete)
  tuneBufferAccounting()
  for (const { directory, name, content } of files) await writeFileAtomic(nodeFiles, directory, name, content).catch(() => {})
}
