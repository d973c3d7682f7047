/** Finds the memory limits of this process. */
import { cgroupMemoryBytes } from './cgroup-memory.ts'
import type { MemoryLimits } from './runtime.ts'

const MIB = 1024 * 1024

/** V8's heap limit includes the young generation. By default, that takes less than this fraction. */
const YOUNG_FRACTION = 0.25

/** Loads its modules on demand, because only a node needs them. */
export function memoryLimits(): MemoryLimits {
  const { heap_size_limit: limitBytes } = process.getBuiltinModule('node:v8').getHeapStatistics()
  const flags = [process.env['NODE_OPTIONS'] ?? '', ...process.execArgv].join(' ')
  return { heapBytes: oldGenerationBytes(limitBytes, flags), totalBytes: totalMemoryBytes() }
}

/** `--max-old-space-size` leaves the young generation at its default size, which can be larger than the old one. */
export function oldGenerationBytes(limitBytes: number, flags: string): number {
  const sizeMiB = Number([...flags.matchAll(/--max[-_]old[-_]space[-_]size=(\d+)/g)].at(-1)?.[1] ?? 0)
  return sizeMiB > 0 ? Math.min(limitBytes, sizeMiB * MIB) : Math.floor(limitBytes * (1 - YOUNG_FRACTION))
}

export function totalMemoryBytes(): number {
  // Without a cgroup limit, the constrained memory is 0 or exceeds the machine's memory.
  const ownBytes = process.constrainedMemory() || Number.POSITIVE_INFINITY
  return Math.min(ownBytes, cgroupMemoryBytes(), process.getBuiltinModule('node:os').totalmem())
}
