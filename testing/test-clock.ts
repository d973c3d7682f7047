/**
 * Implements `advanceTime`. The clock steps from one due time to the next, and lets the application react after each step, because a failed
 * attempt or a new delayed record can add a due time within the same interval.
 */
import { performance } from 'node:perf_hooks'
import { inspect } from 'node:util'
import type { Broker } from '../broker/broker.ts'
import { TidemarkError } from '../protocol/errors.ts'
import { sleep } from '../protocol/retry.ts'
import { type Duration, durationAmbiguity, parseDuration } from '../protocol/text/units.ts'
import { nodeClock, nodeTimers } from '../runtime/node.ts'
import { NodeWaits } from './node-waits.ts'

/** Ten years, the longest delay of a record. A larger number is probably a timestamp. */
const ADVANCE_MAX_MS = 3653 * 86_400_000

/** After this many steps, the remaining delayed records and schedule runs are delivered in at most `BATCH_COUNT` batches. */
const EXACT_STEPS = 50
const BATCH_COUNT = 10

/** The process counts as idle if its event loop was at most this utilized in consecutive samples. */
const IDLE_UTILIZATION = 0.5
const IDLE_SAMPLES = 2
const SAMPLE_MS = 1

/** If the application is still busy this long after a step, the remaining steps do not wait for it. */
const BUSY_MAX_MS = 10_000

/** A step fails if the node cannot deliver the due records within this time. */
const DELIVERY_MAX_MS = 120_000

/** How long after a restart an advance waits for the workers to reconnect. */
const RECONNECT_MAX_MS = 10_000

export class TestClock {
  offsetMs = 0
  /** The value of `offsetMs` after each step, with the real time of the step. */
  readonly #steps: { readonly atMs: number; readonly offsetMs: number }[] = []
  #waits: NodeWaits | undefined
  /** `polledCount` before the last restart. */
  #polledCount = 0
  #attachedMs = 0
  #lastAdvance: Promise<unknown> = Promise.resolve()

  /** What `offsetMs` was at this real time. */
  offsetAt(timeMs: number): number {
    return this.#steps.findLast(({ atMs }) => atMs <= timeMs)?.offsetMs ?? 0
  }

  /** Called at every start of the node. */
  attach(broker: Broker): void {
    this.#waits = new NodeWaits(broker)
    this.#attachedMs = nodeClock.monotonic()
  }

  /** Called before a restart of the node. */
  detach(): void {
    this.#polledCount = Math.max(this.#polledCount, this.#waits?.polledCount ?? 0)
  }

  /** Concurrent calls run one after another. */
  advance(duration: Duration, handlerWait: Duration = 250): Promise<void> {
    const totalMs = checkedDuration(duration, 'the duration of advanceTime')
    const handlerWaitMs = checkedDuration(handlerWait, 'handlerWait')
    const done = this.#lastAdvance.then(() => this.#advance(this.#waits as NodeWaits, totalMs, handlerWaitMs))
    this.#lastAdvance = done.catch(() => {})
    return done
  }

  async #advance(waits: NodeWaits, totalMs: number, handlerWaitMs: number): Promise<void> {
    while (waits.polledCount < this.#polledCount && !waits.isStopped && nodeClock.monotonic() - this.#attachedMs < RECONNECT_MAX_MS)
      await sleep(SAMPLE_MS, nodeTimers)
    this.#polledCount = 0
    const activity = new Activity(waits, handlerWaitMs)
    await activity.settled()
    for (let remainingMs = totalMs, count = 0; remainingMs > 0; count++) {
      const untilDueMs = Math.max(waits.untilDueMs(), count < EXACT_STEPS ? 0 : totalMs / BATCH_COUNT)
      const stepMs = Math.max(1, Math.ceil(Math.min(remainingMs, untilDueMs, waits.untilRetryMs())))
      // Real time passes while the runs are stored, and can make further runs due. The second call is short.
      await waits.runSchedulesAhead(stepMs)
      await waits.runSchedulesAhead(stepMs)
      this.offsetMs += stepMs
      this.#steps.push({ atMs: nodeClock.now(), offsetMs: this.offsetMs })
      remainingMs -= stepMs
      await waits.skip(stepMs)
      await activity.settled()
    }
  }
}

/** Waits for the node and the application during one call of `advanceTime`. */
class Activity {
  readonly #waits: NodeWaits
  readonly #handlerWaitMs: number
  /** The event loop's total idle time when each lease was first seen. Counting only idle time allows for slow machines. */
  #leases = new Map<string, number>()
  #isAlwaysBusy = false

  constructor(waits: NodeWaits, handlerWaitMs: number) {
    this.#waits = waits
    this.#handlerWaitMs = handlerWaitMs
  }

  async settled(): Promise<void> {
    const waits = this.#waits
    const startedMs = nodeClock.monotonic()
    for (let idleCount = 0; idleCount < IDLE_SAMPLES;) {
      const wasDeadLettering = waits.isDeadLettering
      const before = performance.eventLoopUtilization()
      await sleep(SAMPLE_MS, nodeTimers)
      const isIdle = performance.eventLoopUtilization(before).utilization <= IDLE_UTILIZATION
      if (waits.isStopped) throw new TidemarkError('CLOSED', 'cannot advance the time: the node is closed or restarting')
      const elapsedMs = nodeClock.monotonic() - startedMs
      if (waits.isDelivering && elapsedMs > DELIVERY_MAX_MS)
        throw new TidemarkError('REQUEST_TIMED_OUT', 'the node cannot deliver its due records; pass `log` to startTidemark to see why')
      this.#isAlwaysBusy ||= elapsedMs > BUSY_MAX_MS + this.#handlerWaitMs
      // A dead-lettered job unblocks its key, which the queue would otherwise notice only at its next poll.
      if (wasDeadLettering && !waits.isDeadLettering) await waits.skip(0)
      const isBusy = !isIdle || wasDeadLettering || waits.isServingWorkers || this.#awaitsHandler()
      idleCount = waits.isDelivering || (isBusy && !this.#isAlwaysBusy) ? 0 : idleCount + 1
    }
  }

  #awaitsHandler(): boolean {
    const { idle } = performance.eventLoopUtilization()
    this.#leases = new Map(this.#waits.leases().map((id) => [id, this.#leases.get(id) ?? idle]))
    return this.#leases.values().some((sinceMs) => idle - sinceMs < this.#handlerWaitMs)
  }
}

function checkedDuration(value: Duration, name: string): number {
  try {
    const ms = parseDuration(value, name)
    if (ms <= ADVANCE_MAX_MS) return ms
  } catch {
    // Reported below, like a value that is too large.
  }
  const invalid = `${name} is ${inspect(value)}, expected milliseconds or a duration such as '15m', from 0 to ten years`
  throw new TidemarkError('USAGE', durationAmbiguity(value, name) ?? invalid)
}
