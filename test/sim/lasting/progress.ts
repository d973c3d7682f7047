/** Measures how long the operations of each stream take. A stream is one kind of operation on one partition, or through one node. */
import type { VirtualTime } from '../virtual-time.ts'

export type OperationKind = 'write' | 'read' | 'commit' | 'job' | 'HTTP write' | 'HTTP job' | 'delay' | 'schedule'

interface Operation {
  readonly kind: OperationKind
  readonly stream: string
  readonly startMs: number
  endMs: number | undefined
}

export class Progress {
  readonly #time: VirtualTime
  /** By kind and id. */
  readonly #operations = new Map<string, Operation>()

  constructor(time: VirtualTime) {
    this.#time = time
  }

  begin(kind: OperationKind, id: string, stream: string, startMs: number = this.#time.nowMs): void {
    this.#operations.set(`${kind} ${id}`, { kind, stream, startMs, endMs: undefined })
  }

  end(kind: OperationKind, id: string): void {
    const operation = this.#operations.get(`${kind} ${id}`)
    if (operation !== undefined) operation.endMs ??= this.#time.nowMs
  }

  /** Ends all operations of a stream whose failed operations are not retried. */
  endStream(kind: OperationKind, stream: string): void {
    for (const one of this.#operations.values()) if (one.kind === kind && one.stream === stream) one.endMs ??= this.#time.nowMs
  }

  get isIdle(): boolean {
    return this.#operations.values().every(({ endMs }) => endMs !== undefined)
  }

  /** The 90th percentile of the duration of the writes that began in this period. */
  writeP90Ms(fromMs: number, toMs: number): number {
    const writes = [...this.#operations.values()].filter(({ kind, startMs }) => kind === 'write' && startMs >= fromMs && startMs < toMs)
    const sorted = writes.map((one) => this.#durationOf(one)).sort((a, b) => a - b)
    return sorted[Math.floor(0.9 * sorted.length)] ?? Number.NaN
  }

  /** The slowest operation of each kind. */
  slowest(): { readonly kind: OperationKind; readonly durationMs: number; readonly description: string }[] {
    return [...Map.groupBy(this.#operations.values(), ({ kind }) => kind)].map(([kind, all]) => {
      const slowest = all.reduce((a, b) => (this.#durationOf(b) > this.#durationOf(a) ? b : a))
      const durationMs = this.#durationOf(slowest)
      const outcome = slowest.endMs === undefined ? 'is unfinished after' : 'took'
      return { kind, durationMs, description: `${kind} (${slowest.stream}) ${outcome} ${Math.round(durationMs)} ms` }
    })
  }

  #durationOf({ startMs, endMs = this.#time.nowMs }: Operation): number {
    return endMs - startMs
  }
}
