/** Removes the stored cancellations of delayed jobs that will never reach their queue, for example because they were purged or filtered. */
import { topicById } from '../../../controller/metadata/lookup.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { isTimedToken, timeOfToken } from '../../../protocol/jobs/job-ids.ts'
import type { QueueRecord, QueueState } from '../state/queue-state.ts'
import type { OptionDeps } from '../coordinator/option-services.ts'
import { unreadOffset } from './token-decisions.ts'
import type { TokenSearch } from './token-search.ts'

/** The interval of the sweeps, and the time after its due time from which a job is looked for. */
const SWEEP_MS = 3_600_000
const STEP_TOKENS = 1000

export class CancellationSweeper {
  readonly #broker: OptionDeps
  readonly #search: TokenSearch
  /** Monotonic. */
  readonly #nextMs = new WeakMap<QueueState, number>()

  constructor(broker: OptionDeps, search: TokenSearch) {
    this.#broker = broker
    this.#search = search
  }

  tick(state: QueueState): void {
    const { clock, log } = this.#broker.runtime
    const nextMs = this.#nextMs.get(state)
    if (nextMs !== undefined && clock.monotonic() < nextMs) return
    this.#nextMs.set(state, clock.monotonic() + SWEEP_MS)
    // A new coordinator does not sweep at once, because other nodes may still be recovering from the same failure.
    if (nextMs === undefined) return
    this.#sweep(state).catch((error: unknown) =>
      log.debug('queue.unwritten', { ...state.queueId, error: TidemarkError.from(error).message }),
    )
  }

  async #sweep(state: QueueState): Promise<void> {
    const { view, time, queues } = this.#broker
    const { queueId, options } = state
    const source = topicById(view.image, queueId.topicId)
    if (source === undefined) return
    const dueMs = (time.atLeast() ?? 0) - SWEEP_MS
    const due = [...options.cancelled.keys().filter((token) => isTimedToken(token) && timeOfToken(token) < dueMs)].sort()
    for (let at = 0; at < due.length; at += STEP_TOKENS) {
      const [tokens, from] = [due.slice(at, at + STEP_TOKENS), unreadOffset(state)]
      const found = await this.#search.find({ source, queueId }, tokens, from, true)
      const records = tokens.flatMap((token): QueueRecord[] => {
        const where = found.get(token) ?? -1
        return typeof where === 'number' && where < from ? [{ kind: 'cancelled-token', ...queueId, token, value: null }] : []
      })
      await queues.coordinator.change(source.name, queueId, (current) => ({ records: current === state ? records : [], respond() {} }))
    }
  }
}
