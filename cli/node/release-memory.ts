/**
 * Housekeeping after node startup: saves the compile cache for the next start, then releases the memory that only startup needed.
 *
 * V8 keeps the heap that it has allocated, and a lightly loaded node never triggers another full collection. One forced collection while
 * the node is idle returns the unused part to the operating system.
 */
import type { Timer } from '../../runtime/runtime.ts'
import { collectGarbage } from './garbage-limit.ts'

const POLL_INTERVAL_MS = 1000

/**
 * Event loop utilization below which the node counts as idle. The forced garbage collection waits for that, because it blocks for tens of
 * milliseconds.
 */
const IDLE_BELOW = 0.05

/** Saves the compile cache and forces a garbage collection, once, as soon as the process is idle. */
export function releaseMemoryWhenIdle(): Timer {
  let before = performance.eventLoopUtilization()
  const timer = setInterval(() => {
    const now = performance.eventLoopUtilization()
    const { utilization } = performance.eventLoopUtilization(now, before)
    before = now
    if (utilization >= IDLE_BELOW) return
    clearInterval(timer)
    // Node.js writes the cache when the process exits, but not if it is killed.
    process.getBuiltinModule('node:module').flushCompileCache?.()
    collectGarbage('last-resort')
  }, POLL_INTERVAL_MS).unref()
  return { cancel: () => clearInterval(timer) }
}
