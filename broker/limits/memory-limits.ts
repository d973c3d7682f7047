/** Derives the defaults of the memory settings from the memory that the node's process has. Pure. */
import type { MemoryLimits, Runtime } from '../../runtime/runtime.ts'
import type { Limits, MachineSettings } from '../config/node-config.ts'

const MIB = 1024 * 1024

/** Applies to a runtime that has no limits of its own. */
const ASSUMED: MemoryLimits = { heapBytes: 512 * MIB, totalBytes: 1024 * MIB }

/** The heap of a node that has loaded every feature and holds no state. */
const BASE_HEAP_BYTES = 48 * MIB

/** The share of the remaining heap for state. The rest is for the budget's reserve, for requests and for the garbage collector. */
const STATE_FRACTION = 0.6
const STATE_MIN_BYTES = 8 * MIB

const COMPACTION_FRACTION = 1 / 16
const COMPACTION_MAX_BYTES = 512 * MIB

interface Config<Name extends keyof Limits> {
  readonly limits: Pick<Limits, Name>
  readonly machine: MachineSettings
}

type Host = Pick<Runtime, 'memoryLimits'>

/** The value of `limits.state_memory`. Half of the node's memory is left for buffers and code, whatever the heap limit is. */
export function stateMemoryOf({ limits, machine }: Config<'stateMemoryBytes'>, host: Host): number {
  if (limits.stateMemoryBytes > 0) return limits.stateMemoryBytes
  const { heapBytes, totalBytes } = host.memoryLimits?.() ?? ASSUMED
  const usableBytes = Math.min(heapBytes, totalBytes / machine.nodeCount / 2) - BASE_HEAP_BYTES
  return Math.max(STATE_MIN_BYTES, Math.floor(usableBytes * STATE_FRACTION))
}

/** The value of `limits.compaction_memory`. */
export function compactionMemoryOf({ limits, machine }: Config<'compactionMemoryBytes'>, host: Host): number {
  if (limits.compactionMemoryBytes > 0) return limits.compactionMemoryBytes
  const { totalBytes } = host.memoryLimits?.() ?? ASSUMED
  return Math.min(COMPACTION_MAX_BYTES, Math.floor((totalBytes / machine.nodeCount) * COMPACTION_FRACTION))
}
