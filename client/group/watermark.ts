/**
 * Tracks the offset up to which a partition's work is finished without gaps. Work starts in offset order and may finish in any order. Only
 * offsets below the first unfinished range may be committed.
 */

/** Consecutive records of a partition, up to but not including `nextOffset`. */
export interface WorkRange {
  readonly nextOffset: number
  /** The leader epoch of the last record. */
  readonly leaderEpoch: number
  isFinished: boolean
  /** `planned`: not started yet. `inFlight`: being processed. `over`: the work has ended, or was abandoned before it started. */
  state: 'planned' | 'inFlight' | 'over'
}

export class Watermark {
  /** The low watermark: all work below this offset is finished. */
  #low: number
  #leaderEpoch = -1
  /** The tracked work ranges, in offset order. Entries before `#head` are finished, and the entry at `#head` is not. */
  #ranges: WorkRange[] = []
  #head = 0

  constructor(offset: number) {
    this.#low = offset
  }

  get low(): number {
    return this.#low
  }

  /** The leader epoch of the last record below `low`, or -1 if unknown. */
  get leaderEpoch(): number {
    return this.#leaderEpoch
  }

  add(range: WorkRange): void {
    this.#ranges.push(range)
    if (range.isFinished) this.#advance()
  }

  finish(range: WorkRange): void {
    range.isFinished = true
    this.#advance()
  }

  /** The first unfinished range. */
  get first(): WorkRange | undefined {
    return this.#ranges[this.#head]
  }

  /**
   * Handles a seek to `offset`. Drops the ranges that end after `offset`, which will be redelivered, and the ranges that have not started,
   * which now never will. In-flight ranges before `offset` still hold the watermark back, because committing past them would lose their
   * records in a crash.
   */
  seek(offset: number): void {
    const inFlight = this.#ranges
      .slice(this.#head)
      .filter(({ state, isFinished, nextOffset }) => state === 'inFlight' && !isFinished && nextOffset <= offset)
    const skipped: WorkRange = { nextOffset: offset, leaderEpoch: -1, isFinished: true, state: 'over' }
    this.#ranges = [...inFlight, skipped]
    this.#head = 0
    this.#low = Math.min(this.#low, offset)
    this.#advance()
  }

  #advance(): void {
    for (let first = this.#ranges[this.#head]; first?.isFinished === true; first = this.#ranges[++this.#head]) {
      this.#low = first.nextOffset
      this.#leaderEpoch = first.leaderEpoch
    }
    // Drop finished ranges only when they are more than half of the array, so that the amortized cost per range is constant.
    if (this.#head * 2 > this.#ranges.length) {
      this.#ranges = this.#ranges.slice(this.#head)
      this.#head = 0
    }
  }
}
