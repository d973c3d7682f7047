/** Times one cell. The first part of its work is a warm-up, so connecting, starting a process and joining a group do not count. */
import { readFileSync } from 'node:fs'
import { cpuSeconds } from '../harness.ts'

export interface Measurement {
  /** Records per second. */
  readonly rate: number
  /** CPU time per record in µs. */
  readonly nodeMicros: number
  readonly clientMicros: number
}

interface Sample {
  readonly count: number
  readonly atMs: number
  readonly nodeSeconds: number
  readonly clientSeconds: number
}

/** The part of the time, or of the backlog, that is not measured. */
const WARM_UP_SHARE = 0.3
const TICKS_PER_SECOND = 100

export class Meter {
  /** The records that are done, including those of the warm-up. */
  count = 0
  /** A running child process whose CPU time counts as the client's. */
  childPid: number | undefined
  readonly #over = new AbortController()
  readonly #nodePids: readonly number[]
  readonly #durationMs: number
  readonly #backlog: number
  #first: Sample | undefined
  #isWarm = false
  /** Moves to the first records, and then to the end of the warm-up, unless the rest of the backlog arrives with them. */
  #start: Sample
  #end: Sample | undefined

  /** The cell ends after `seconds` or `backlog` records, whichever comes first. */
  constructor(nodePids: readonly number[], seconds: number, backlog: number) {
    this.#nodePids = nodePids
    this.#durationMs = seconds * 1000
    this.#backlog = backlog
    this.#start = this.#sample()
  }

  get signal(): AbortSignal {
    return this.#over.signal
  }

  get isOver(): boolean {
    return this.#end !== undefined
  }

  /** Resolves when the cell is over. */
  async ended(): Promise<void> {
    if (!this.isOver) await new Promise((resolve) => this.signal.addEventListener('abort', resolve))
  }

  add(count: number): void {
    if (count === 0) return
    this.count += count
    if (this.isOver) return
    const isFirst = this.#first === undefined
    this.#first ??= { ...this.#sample(), count: 0 }
    const progress = Math.max((performance.now() - this.#first.atMs) / this.#durationMs, this.count / this.#backlog)
    if (progress >= 1) return this.#stop()
    if (this.#isWarm) return
    this.#isWarm = progress >= WARM_UP_SHARE
    if (isFirst || this.#isWarm) this.#start = this.#sample()
  }

  /**
   * A driver that counts records before they are confirmed calls this after the last confirmation. Its warm-up is then measured too,
   * because it is unknown how many records were still buffered at the end of it.
   */
  confirm(): void {
    this.#start = this.#first ?? this.#start
    this.#stop()
  }

  result(): Measurement {
    const [start, end] = [this.#start, this.#end]
    if (end === undefined) throw new Error(`the client stopped early, after ${this.count} records`)
    const per = (name: keyof Sample): number => (end[name] - start[name]) / (end.count - start.count)
    return { rate: 1000 / per('atMs'), nodeMicros: 1e6 * per('nodeSeconds'), clientMicros: 1e6 * per('clientSeconds') }
  }

  #stop(): void {
    this.#end = this.#sample()
    this.#over.abort()
  }

  #sample(): Sample {
    const { user, system } = process.cpuUsage()
    const childTicks = [...ticksOf('self').slice(2), ...(this.childPid === undefined ? [] : ticksOf(this.childPid))]
    return {
      count: this.count,
      atMs: performance.now(),
      nodeSeconds: this.#nodePids.reduce((sum, pid) => sum + cpuSeconds(pid), 0),
      clientSeconds: (user + system) / 1e6 + childTicks.reduce((sum, ticks) => sum + ticks) / TICKS_PER_SECOND,
    }
  }
}

/** The user and system time of a process, followed by those of its children that have exited. */
function ticksOf(pid: number | 'self'): number[] {
  const stat = readFileSync(`/proc/${pid}/stat`, 'utf8')
  return stat.slice(stat.lastIndexOf(')')).split(' ').slice(12, 16).map(Number)
}
