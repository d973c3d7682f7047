/** A job that this worker has: until when, and how far it has come with it. */
import type { RecordView } from '../../protocol/batch-reader.ts'
import type { TidemarkError } from '../../protocol/errors.ts'
import type { JobOutcome } from '../../protocol/gen/tidemark/v1/queues.ts'

export class Lease {
  readonly partition: number
  readonly attempt: number
  readonly record: RecordView
  /** Its leases keep expiring, so it may be what crashes its workers. See `startAlone` of `Worker`. */
  readonly isSuspect: boolean
  /** Monotonic, as all times here. */
  readonly arrivedMs: number
  /** The job is this worker's at least until then. */
  untilMs: number
  /** `waiting`: nobody works on it yet. */
  state: 'waiting' | 'inHand' | 'over' = 'waiting'
  /** The worker extends it by itself. */
  isKept = true
  /** An extension is under way. */
  isExtending = false
  /** Makes the error that says why it is over. Few ever ask, and an error is dear. */
  end: (() => TidemarkError) | undefined
  readonly #gone = new AbortController()

  constructor(parts: Pick<Lease, 'partition' | 'attempt' | 'record' | 'isSuspect' | 'arrivedMs' | 'untilMs'>) {
    this.partition = parts.partition
    this.attempt = parts.attempt
    this.record = parts.record
    this.isSuspect = parts.isSuspect
    this.arrivedMs = parts.arrivedMs
    this.untilMs = parts.untilMs
  }

  /** Aborts when the job is not this worker's any more, or is not to be gone on with. */
  get signal(): AbortSignal {
    return this.#gone.signal
  }

  abort(reason: TidemarkError): void {
    this.#gone.abort(reason)
  }
}

/** What became of a job, on its way to the node. */
export interface Settling {
  readonly lease: Lease
  readonly outcome: JobOutcome
  readonly afterMs: number
  readonly reason: string
  /** The extension with which a suspect starts. */
  readonly isStart: boolean
  /** It fails when it has not got through by then. */
  readonly deadlineMs: number
  /** An earlier request with it was not answered. */
  mayBeDone: boolean
  /** Why it has not got through yet. */
  obstacle?: TidemarkError
  readonly resolve: () => void
  readonly reject: (error: TidemarkError) => void
}
