/**
 * Holds event time back for the partitions that feed a task's inputs through a route or another processor. Each of these *origins* writes in
 * its own order of time, but while they work off a backlog, one can be hours ahead of another. Pure.
 *
 * Nothing tells which origins exist. Time therefore moves in periods: it reaches a record only after a further period, in which every origin
 * that has written anything has reached it too.
 */
import type { HeaderEntry } from '../../protocol/records/batch-builder.ts'
import { PROCESSOR_ORIGIN_HEADER, ROUTE_ORIGIN_HEADER } from '../../protocol/records/origins.ts'

const SLASH = 0x2f

/** Undefined for a record that a producer has written. */
export function originOf(headers: readonly HeaderEntry[]): string | undefined {
  for (let at = headers.length - 1; at >= 0; at--) {
    const [name, value] = headers[at] as HeaderEntry
    if (name === PROCESSOR_ORIGIN_HEADER) return value?.toString('latin1')
    if (name === ROUTE_ORIGIN_HEADER) return value?.toString('latin1', 0, value.lastIndexOf(SLASH))
  }
  return undefined
}

export class Origins {
  /** The latest time of any origin. */
  latestMs: number
  /** The same when this period began. */
  #beforeMs: number
  /** The latest time of each origin in this period. */
  readonly #heard = new Map<string, number>()

  constructor(latestMs: number) {
    this.latestMs = this.#beforeMs = latestMs
  }

  add(origin: string, timeMs: number): void {
    if (timeMs > (this.#heard.get(origin) ?? -1)) this.#heard.set(origin, timeMs)
    this.latestMs = Math.max(this.latestMs, timeMs)
  }

  /** Returns the time that the task has reached. */
  endPeriod(): number {
    const timeMs = this.#heard.values().reduce((earliest, ms) => Math.min(earliest, ms), this.#beforeMs)
    this.#beforeMs = this.latestMs
    this.#heard.clear()
    return timeMs
  }
}
