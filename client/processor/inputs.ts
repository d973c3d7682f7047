/** Merges the inputs of one partition number by event time, and finds out when they are idle. */
import { TidemarkError } from '../../protocol/errors.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { LATEST, listPartitionOffsets } from '../consumer/positions.ts'
import type { TakenBatch } from '../consumer/reader.ts'
import type { PartitionState } from '../group/partition-state.ts'
import type { Message } from '../types.ts'
import { timeOf } from './context.ts'
import type { ProcessorMessage } from './types.ts'

type AnyMessage = Message<unknown, unknown>
export type TimeFunction = (message: ProcessorMessage<unknown, unknown>) => unknown

/** The interval between the probes of inputs that have no records. */
export const PROBE_INTERVAL_MS = 500

/** A longer time between two answers is an outage of the cluster or of this process, and does not count as idle. */
const PROBE_GAP_MAX_MS = 3000

/** A period of `origins.ts` lasts for the idle time, but at most this long. */
const PERIOD_MAX_MS = 60_000

export class Input {
  readonly assigned: PartitionState
  /** The offset after the processed records. */
  offset = 0
  leaderEpoch = -1
  /** The high watermark at the last probe. */
  endOffset = Number.POSITIVE_INFINITY
  /** The number of probes that had begun when `batch` arrived. */
  probesBefore = 0
  batch: TakenBatch<unknown, unknown> | undefined
  /** The event time of `head`, once it is known. */
  headMs: number | undefined
  #at = 0

  constructor(assigned: PartitionState) {
    this.assigned = assigned
  }

  get head(): AnyMessage | undefined {
    return this.batch?.batch.messages[this.#at]
  }

  add(batch: TakenBatch<unknown, unknown>, probesBefore: number): void {
    this.batch = batch
    this.probesBefore = probesBefore
    this.leaderEpoch = batch.leaderEpoch
    this.#at = -1
    this.advance()
  }

  advance(): void {
    const { batch, nextOffset } = this.batch as TakenBatch<unknown, unknown>
    const next = batch.messages[++this.#at]
    this.headMs = undefined
    this.offset = next === undefined ? nextOffset : Number(next.offset)
    if (next === undefined) this.batch = undefined
  }
}

export interface InputsParts {
  readonly client: ClusterClient
  readonly time: TimeFunction | undefined
  readonly idleMs: number
  readonly signal: AbortSignal
  readonly wake: () => void
  readonly fail: (error: unknown) => void
}

export class Inputs {
  readonly all: readonly Input[]
  /** How far a test has advanced the clock of its node. */
  advancedMs = 0
  readonly #parts: InputsParts
  #begunProbes = 0
  #answeredProbe = 0
  #isProbing = false
  /** Monotonic times: the end of the last probe, and of the last one that has found no records since the one before. */
  #probedMs = Number.NEGATIVE_INFINITY
  #emptyMs: number | undefined
  /** How long there have been no records, and how much of that `takeIdleMs` has returned. */
  #idleMs = 0
  #takenMs = 0
  /** The same for `advancedMs`, which counts as idle however the records were timed. */
  #advanced = { idleMs: 0, takenMs: 0 }
  /** How long the cluster has answered in this period, when (monotonic) it did last, and the ends of the inputs once that was long enough. */
  #period: { ms: number; answeredMs?: number; endOffsets?: readonly number[] } = { ms: 0 }

  constructor(assigned: readonly PartitionState[], parts: InputsParts) {
    this.all = assigned.map((one) => new Input(one))
    this.#parts = parts
  }

  add(input: Input, batch: TakenBatch<unknown, unknown>): void {
    input.add(batch, this.#begunProbes)
    if (input.head === undefined) return
    this.#emptyMs = undefined
    this.#idleMs = this.#takenMs = 0
  }

  /** The input with the earliest record. Undefined if there is none, or another input may have an earlier one that has not arrived. */
  next(nowMs: number): Input | undefined {
    let first: Input | undefined
    let firstMs = Number.POSITIVE_INFINITY
    for (const input of this.all) {
      const { head } = input
      if (head === undefined) continue
      input.headMs ??= this.#timeOf(head)
      // A record from the future must not hold its input back.
      const ms = Math.min(input.headMs, head.timestamp, nowMs)
      if (ms >= firstMs) continue
      first = input
      firstMs = ms
    }
    if (first === undefined) return undefined
    for (const { batch, offset, endOffset } of this.all) {
      if (batch !== undefined) continue
      const isUnknown = this.#answeredProbe <= first.probesBefore
      if (isUnknown) this.#probe()
      if (isUnknown || offset < endOffset) return undefined
    }
    return first
  }

  /** Returns how much longer the inputs are known to have been idle. Call it regularly while that matters. */
  takeIdleMs(): number {
    const { idleMs } = this.#parts
    if (this.all.some(({ batch }) => batch !== undefined)) return 0
    this.#probeIfDue()
    const advanced = this.#advanced
    const [own, skipped] = [this.#idleMs < idleMs ? 0 : this.#idleMs - this.#takenMs, advanced.idleMs - advanced.takenMs]
    this.#takenMs += own
    advanced.takenMs += skipped
    return own + skipped
  }

  /** Begins another period if this one has lasted long enough, and the records of that time are processed. Call it regularly. */
  takePeriod(): boolean {
    const { endOffsets } = this.#period
    if (endOffsets === undefined) this.#probeIfDue()
    if (endOffsets === undefined || this.all.some(({ offset }, at) => offset < (endOffsets[at] as number))) return false
    this.#period = { ms: 0 }
    return true
  }

  #probeIfDue(): void {
    if (this.#parts.client.runtime.clock.monotonic() - this.#probedMs >= PROBE_INTERVAL_MS / 2) this.#probe()
  }

  #timeOf(message: AnyMessage): number {
    const { time } = this.#parts
    if (time === undefined || message.value === null) return message.timestamp
    try {
      return timeOf(time(message), 'it')
    } catch (cause) {
      const { topic, partition, offset } = message
      const problem = `the record ${topic}-${partition} at offset ${offset} has no valid time: ${(cause as Error)?.message}`
      const record = { topic, partition, offset, nextOffset: offset + 1n }
      throw new TidemarkError('INVALID_TIMESTAMP', `${problem}; make the option \`time\` return one for it`, { cause, record })
    }
  }

  #probe(): void {
    const { client, signal, wake, fail } = this.#parts
    if (this.#isProbing) return
    this.#isProbing = true
    const number = ++this.#begunProbes
    const partitions = this.all.map(({ assigned: { topic, partition } }) => ({ topic, partition }))
    void listPartitionOffsets(client, partitions, LATEST, signal)
      .then(
        (results) => {
          for (const [at, { offset, highWatermark }] of results.entries()) (this.all[at] as Input).endOffset = highWatermark ?? offset
          this.advancedMs = results[0]?.advancedMs ?? 0
          this.#answeredProbe = number
          this.#measureIdleTime()
          this.#measurePeriod()
        },
        (error: unknown) => TidemarkError.from(error).retriable || signal.aborted || fail(error),
      )
      .finally(() => {
        this.#isProbing = false
        this.#probedMs = client.runtime.clock.monotonic()
        wake()
      })
  }

  #measurePeriod(): void {
    const [period, nowMs] = [this.#period, this.#parts.client.runtime.clock.monotonic()]
    const gapMs = nowMs - (period.answeredMs ?? nowMs)
    if (gapMs <= PROBE_GAP_MAX_MS) period.ms += gapMs
    period.answeredMs = nowMs
    if (period.ms >= Math.min(this.#parts.idleMs, PERIOD_MAX_MS)) period.endOffsets ??= this.all.map(({ endOffset }) => endOffset)
  }

  #measureIdleTime(): void {
    const nowMs = Math.floor(this.#parts.client.runtime.clock.monotonic())
    const isEmpty = this.all.every(({ batch, offset, endOffset }) => batch === undefined && offset >= endOffset)
    const gapMs = nowMs - (this.#emptyMs ?? nowMs)
    if (isEmpty && gapMs <= PROBE_GAP_MAX_MS) this.#idleMs += gapMs
    if (isEmpty) this.#advanced.idleMs = this.advancedMs
    this.#emptyMs = isEmpty ? nowMs : undefined
  }
}
