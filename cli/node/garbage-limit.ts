/**
 * Forces a garbage collection when a large process accumulates dead buffers.
 *
 * The byte budgets of a node count live buffers only. V8 collects concurrently, and on an overloaded machine it can fall hundreds of MiB
 * behind a burst of large records.
 */
import v8 from 'node:v8'
import vm from 'node:vm'
import { totalMemoryBytes } from '../../runtime/node-memory.ts'
import type { Timer, Timers } from '../../runtime/runtime.ts'

const MIB = 1024 * 1024

/** No collection is forced below this resident size, so ordinary load is unaffected. */
const RESIDENT_BYTES_MIN = 448 * MIB

/**
 * A collection is forced when buffer memory has grown beyond its lowest level since the last forced collection by this many bytes, or by
 * `GROWTH_SHARE` of that level if that is more.
 */
const GROWTH_BYTES_MIN = 96 * MIB
const GROWTH_SHARE = 0.25

/** With little memory, these shares of it replace the two minimums, which the process would not live to reach. */
const RESIDENT_SHARE = 0.5
const GROWTH_MIN_SHARE = 0.1

const SLOW_CHECK_MS = 1000
const FAST_CHECK_MS = 50

export interface ProcessMemory {
  /** The memory of the machine or the container. */
  totalBytes(): number
  residentBytes(): number
  /** The bytes allocated for buffers, including unreachable ones that have not been collected yet. */
  bufferBytes(): number
  collect(): void
}

let collector: (() => void) | undefined

/** Forces a full garbage collection. */
export function collectGarbage(): void {
  if (collector === undefined) {
    // V8 exposes `gc` only in contexts that are created while the flag is set.
    v8.setFlagsFromString('--expose-gc')
    collector = vm.runInNewContext('gc') as () => void
    v8.setFlagsFromString('--no-expose-gc')
  }
  collector()
}

const THIS_PROCESS: ProcessMemory = {
  totalBytes: totalMemoryBytes,
  residentBytes: () => process.memoryUsage.rss(),
  bufferBytes: () => process.memoryUsage().arrayBuffers,
  collect: collectGarbage,
}

export function limitGarbage(timers: Pick<Timers, 'after'>, memory: ProcessMemory = THIS_PROCESS): Timer {
  const totalBytes = memory.totalBytes()
  const residentBytesMin = Math.min(RESIDENT_BYTES_MIN, totalBytes * RESIDENT_SHARE)
  const growthBytesMin = Math.min(GROWTH_BYTES_MIN, totalBytes * GROWTH_MIN_SHARE)
  let lowestBytes = 0
  /**
   * Forces a collection if the process is large and its buffers have grown enough. Returns whether it is large.
   */
  const collectIfDue = (): boolean => {
    if (memory.residentBytes() <= residentBytesMin) return false
    const bytes = memory.bufferBytes()
    const isDue = bytes - lowestBytes > Math.max(growthBytesMin, lowestBytes * GROWTH_SHARE)
    // After a collection, restart from the current level. The buffers are freed shortly afterwards, and the next check lowers `lowestBytes`
    // accordingly.
    lowestBytes = isDue ? bytes : Math.min(lowestBytes, bytes)
    if (isDue) memory.collect()
    return true
  }
  const check = (): void => {
    let isLarge = false
    try {
      isLarge = collectIfDue()
    } catch {
      // Skip this check. Reading the resident size opens a file, which fails if no file descriptor is free or /proc is missing.
    }
    timer = timers.after(isLarge ? FAST_CHECK_MS : SLOW_CHECK_MS, check)
  }
  let timer = timers.after(SLOW_CHECK_MS, check)
  return { cancel: () => timer.cancel() }
}
