/**
 * Tunes how V8 accounts for buffer memory.
 *
 * Buffers are allocated outside the V8 heap. By default, V8 runs a full garbage collection whenever they grow by a limit that depends on
 * the heap size, and for a node's small heap that is only a few dozen megabytes. Transferring one gigabyte of batches would cause about two
 * hundred full collections that free almost nothing.
 *
 * The V8 flag set here avoids this. It costs up to 100 MiB under load and nothing when idle, provided that heap growth is capped too.
 * Without the cap, on a machine with plenty of memory, V8 lets garbage grow to four times the live data. Under load, the live data includes
 * the node's full memory budgets.
 */
import { createRequire } from 'node:module'
import { totalMemoryBytes } from '../../runtime/node-memory.ts'

/** The minimum available memory for tuning V8. With less, more frequent collections are preferable to an OOM kill. */
const MEMORY_MIN_BYTES = 1024 * 1024 * 1024

/** How much the heap and buffers may grow between two full collections, in percent. With 0, V8 would choose the value. */
const GROWTH_PERCENT = 100

/** V8 itself never lets the heap grow by more than 300 percent. */
const GROWTH_PERCENT_MAX = 300

/**
 * The nodes of a machine divide its memory budgets, so each has less live data and would collect more often per gigabyte transferred. If the
 * machine has enough memory, a higher percentage gives each of them about as much room for garbage as a single node has.
 */
export function growthPercent(nodeCount: number, memoryBytes: number): number {
  return memoryBytes < nodeCount * MEMORY_MIN_BYTES ? GROWTH_PERCENT : Math.min(GROWTH_PERCENT_MAX, nodeCount * GROWTH_PERCENT)
}

/**
 * Sets the V8 flags for buffer accounting and heap growth, with immediate effect. Loads its modules lazily to keep them off the
 * startup path.
 */
export function tuneBufferAccounting(nodeCount: number): void {
  const require = createRequire(import.meta.url)
  const v8 = require('node:v8') as typeof import('node:v8')
  const memoryBytes = totalMemoryBytes()
  if (memoryBytes < MEMORY_MIN_BYTES) return
  v8.setFlagsFromString('--external-memory-accounted-in-global-limit')
  v8.setFlagsFromString(`--heap-growing-percent=${growthPercent(nodeCount, memoryBytes)}`)
}
