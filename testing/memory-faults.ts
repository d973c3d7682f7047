/** The failures that a test has ordered from `MemoryFiles`. */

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

/** A failure to come. */
export interface Fault {
  readonly operation: FileOperation
  /** The code of the error as Node names it: `EIO`, `ENOSPC`, `EMFILE`, … */
  readonly code: string
  /** Only calls on files and directories whose path ends with this fail. Default: all. */
  readonly pathEnd?: string
  /** How many matching calls succeed first. Default 0. */
  readonly after?: number
  /** How many matching calls then fail. Default 1. */
  readonly times?: number
  /** How many bytes a failing write still writes. Default 0. */
  readonly tornBytes?: number
}

interface PendingFault {
  readonly fault: Fault
  skipCount: number
  leftCount: number
}

/** The failures to come, in the order in which they were ordered. */
export class FaultQueue {
  #pending: PendingFault[] = []

  add(fault: Fault): void {
    this.#pending.push({ fault, skipCount: fault.after ?? 0, leftCount: fault.times ?? 1 })
  }

  /** Returns the failure that this call has to have, and counts it. Undefined: the call succeeds. */
  take(operation: FileOperation, path: string): Fault | undefined {
    const due = this.#pending.find(({ fault }) => fault.operation === operation && path.endsWith(fault.pathEnd ?? ''))
    if (due === undefined) return undefined
    if (due.skipCount > 0) {
      due.skipCount--
      return undefined
    }
    due.leftCount--
    if (due.leftCount === 0) this.#pending = this.#pending.filter((one) => one !== due)
    return due.fault
  }
}

export function failure(code: string, path: string): Error {
  return Object.assign(new Error(`${code}: ${path}`), { code })
}
