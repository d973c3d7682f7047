/** Estimates how fast a group finishes records. Time without a backlog is excluded, because it says nothing about capacity. Pure. */

/** A sample is taken only on progress, so the window is about ten seconds for a fast group, and ten jobs for a slow one. */
const SAMPLES_MAX = 10
const SAMPLE_INTERVAL_MS = 1000

interface Sample {
  readonly finished: number
  readonly busyMs: number
}

export class DrainRate {
  #samples: Sample[] = []
  #finished = Number.POSITIVE_INFINITY
  #observedAtMs = 0
  #hadBacklog = false
  #busyMs = 0
  #stalledMs = 0

  /** Records per second, or 0 if no progress was observed. */
  get perSecond(): number {
    const [first] = this.#samples
    return first === undefined || this.#busyMs === first.busyMs
      ? 0
      : (1000 * (this.#finished - first.finished)) / (this.#busyMs - first.busyMs)
  }

  /** How long the group has had a backlog without finishing a record. */
  get stalledMs(): number {
    return this.#stalledMs
  }

  /** `finished` is a running total. If it decreases, as after a reset of the group, the estimate starts again. */
  observe(finished: number, hasBacklog: boolean, nowMs: number): void {
    const elapsedMs = nowMs - this.#observedAtMs
    const hasProgressed = finished > this.#finished
    if (this.#hadBacklog || hasProgressed) this.#busyMs += elapsedMs
    this.#stalledMs = this.#hadBacklog && finished === this.#finished ? this.#stalledMs + elapsedMs : 0
    const sample = { finished, busyMs: this.#busyMs }
    if (finished < this.#finished) this.#samples = [sample]
    else if (hasProgressed && this.#busyMs - (this.#samples.at(-1)?.busyMs ?? 0) >= SAMPLE_INTERVAL_MS)
      this.#samples = [...this.#samples.slice(1 - SAMPLES_MAX), sample]
    this.#finished = finished
    this.#hadBacklog = hasBacklog
    this.#observedAtMs = nowMs
  }
}
