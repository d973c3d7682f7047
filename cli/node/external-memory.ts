/**
 * Gives buffers a memory limit of their own.
 *
 * Buffers lie outside the heap of V8, but V8 counts them towards the limit of its heap. With the small heap of a node that limit is a few
 * dozen megabytes. So a node that moves a gigabyte of batches would have its whole heap collected some two hundred times, for next to
 * nothing.
 *
 * The setting costs up to 100 MiB of memory while a node is busy, and none while it is idle. That requires a cap on growth: on a machine with
 * much memory, V8 lets garbage grow to four times the live data, and the live data of a loaded node includes its full byte budgets.
 */
import { createRequire } from 'node:module'

/** With less memory the setting is not used: more collections are better than a process that the kernel ends. */
const MEMORY_MIN_BYTES = 1024 * 1024 * 1024

/** The V8 of Node 22 does not know the setting, and would print a warning. */
const V8_NEEDED = 13

/** How much the heap and the buffers may grow between two full collections. 0 would leave it to V8. */
const GROWTH_PERCENT = 100

/** Takes effect at once; `false` takes it back. Modules are loaded here and not at the top, because nothing waits for this. */
export function countBuffersApart(isApart = true): void {
  if (Number.parseInt(process.versions.v8, 10) < V8_NEEDED) return
  const require = createRequire(import.meta.url)
  const v8 = require('node:v8') as typeof import('node:v8')
  const { totalmem } = require('node:os') as typeof import('node:os')
  // The limit of the control group. It is 0 or larger than the memory of the machine when there is none.
  const allowedBytes = process.constrainedMemory() || Number.POSITIVE_INFINITY
  if (Math.min(allowedBytes, totalmem()) < MEMORY_MIN_BYTES) return
  v8.setFlagsFromString(`--${isApart ? '' : 'no-'}external-memory-accounted-in-global-limit`)
  v8.setFlagsFromString(`--heap-growing-percent=${isApart ? GROWTH_PERCENT : 0}`)
}
