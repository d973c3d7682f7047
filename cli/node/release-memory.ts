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

/**
 * Event loop utilization below which the node counts as idle. The forced garbage collection waits for that, because it blocks for tens of
 * milliseconds.
 */
const IDLE_BELOW = 0.05

/**
 * Saves the code cache and forces a garbage collection, once, as soon as the process is idle. If the node stops before that, `stop` still
 * writes any missing code cache files.
 */
export function releaseMemoryWhenIdle(nodeCount: number): { stop(): Promise<void> } {
  let before = performance.eventLoopUtilization()
  let saved: Promise<void> | undefined
  const timer = setInterval(() => {
    const now = performance.eventLoopUtilization()
    const { utilization } = performance.eventLoopUtilization(now, before)
    before = now
    if (utilization >= IDLE_BELOW) return
    clearInterval(timer)
    saved = saveCodeCache(nodeCount, true)
    void saved.then(() => collectGarbage('last-resort'))
  }, POLL_INTERVAL_MS).unref()
  return {
    stop: () => {
      clearInterval(timer)
      saved ??= saveCodeCache(nodeCount, false)
      return saved
    },
  }
}

/** Writes the V8 code cache for the next start. Write errors are ignored, because the next start can compile from source. */
async function saveCodeCache(nodeCount: number, isStartupComplete: boolean): Promise<void> {
  process.getBuiltinModule('node:module').flushCompileCache?.()
  // Temporarily restore the default V8 flags. V8 accepts cached code only under the flags that it was created with, and the next start
  // begins with the defaults.
  tuneBufferAccounting(nodeCount, false)
  const files = compiledCode(isStartupComplete)
  tuneBufferAccounting(nodeCount)
  for (const { directory, name, content } of files) await writeFileAtomic(nodeFiles, directory, name, content).catch(() => {})
}
