/** Fault injection for `MemoryFiles`. */

export type FileOperation =
  | 'open'
  | 'read'
  | 'write'
  | 'datasync'
  | 'truncate'
  | 'rename'
  | 'remove'
  | 'list'
  | 'syncDirectory'
  | 'makeDirectory'
  | 'freeBytes'
  | 'totalBytes'

/** A failure to inject. */
export interface Fault {
  readonly operation: FileOperation
  /** The Node.js error code: `EIO`, `ENOSPC`, `EMFILE`, … */
  readonly code: string
  /** Restricts the fault to calls whose path ends with this suffix. Default: all paths. */
  readonly pathEnd?: string
  /** How many matching calls succeed before the first failure. Default 0. */
  readonly after?: number
  /** How many matching calls fail. Default 1. */
  readonly times?: number
  /** How many bytes a failing write still writes. Default 0. */
  readonly tornBytes?: number
}

interface PendingFault {
  readonly fault: Fault
  skipCount: number
  remainingCount: number
}

/** The injected faults, in the order in which they were added. */
export class FaultQueue {
  #pending: PendingFault[] = []

  add(fault: Fault): void {
    this.#pending.push({ fault, skipCount: fault.after ?? 0, remainingCount: fault.times ?? 1 })
  }

  /** Counts a call, and returns the fault that applies to it. Undefined if the call should succeed. */
  take(operation: FileOperation, path: string): Fault | undefined {
    const due = this.#pending.find(({ fault }) => fault.operation === operation && path.endsWith(fault.pathEnd ?? ''))
    if (due === undefined) return undefined
    if (due.skipCount > 0) {
      due.skipCount--
      return undefined
    }
    due.remainingCount--
    if (due.remainingCount === 0) this.#pending = this.#pending.filter((one) => one !== due)
    return due.fault
  }
}

export function failure(code: string, path: string): Error {
  return Object.assign(new Error(`${code}: ${path}`), { code })
}
