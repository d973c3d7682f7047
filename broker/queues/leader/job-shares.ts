/**
 * Decides how many jobs each request of a round may lease: as many as fit into its response, and for a node with AMQP or STOMP consumers
 * only its share of a burst (`../consumer-shares.ts`).
 */
import type { Clock, Timers } from '../../../runtime/runtime.ts'
import { ConsumerShares, type Poll } from '../consumer-shares.ts'
import type { ScannedRange } from '../state/intake.ts'
import type { LeaseRequest, WorkerCall } from '../state/round.ts'
import type { CoordinatorView } from './coordinator-view.ts'
import type { JobRequest } from './job-request.ts'
import type { PendingCall } from './pending-call.ts'

export interface JobSharesParts {
  readonly clock: Clock
  readonly timers: Timers
  /** The number of AMQP and STOMP consumers that a node's worker serves. */
  readonly consumerCountOf: (worker: string) => number
}

export class JobShares {
  /** The average size of the records in the last response that had any. */
  recordBytes = 0
  readonly #consumers: ConsumerShares
  readonly #view: CoordinatorView
  readonly #isPaused: () => boolean

  constructor(parts: JobSharesParts, view: CoordinatorView, isPaused: () => boolean) {
    this.#consumers = new ConsumerShares(parts, parts.consumerCountOf)
    this.#view = view
    this.#isPaused = isPaused
  }

  arrived(worker: string): void {
    this.#consumers.arrived(worker)
  }

  answered(call: PendingCall, leasedCount: number): void {
    if (call.servesConsumers) this.#consumers.answered(this.#pollOf(call), leasedCount)
  }

  /** Returns undefined if a round may start now. Otherwise the pending calls must wait for a node that is about to send its request. */
  gather(pending: readonly PendingCall[]): Promise<void> | undefined {
    return this.#consumers.gather(() => this.#pollsOf(pending), this.#view.knownJobsMax)
  }

  /** The number of jobs that each node with a pending call would get if all had the same share. */
  evenShare(pending: readonly PendingCall[]): number {
    return this.#view.knownJobsMax / this.#pollsOf(pending).length
  }

  /**
   * Limits the number of requested jobs to about as many as fit into `maxBytes`. Requests no jobs while the queue is paused. A reservation
   * leaves at least half of the other jobs to competing workers.
   */
  leaseRequestOf({ wanted, maxBytes }: JobRequest): LeaseRequest {
    if (this.#isPaused()) return { ...wanted, max: 0, reserve: undefined }
    const fitting = this.recordBytes === 0 ? Number.POSITIVE_INFINITY : Math.ceil(maxBytes / this.recordBytes)
    if (fitting < wanted.max) return { ...wanted, max: Math.max(1, fitting), reserve: undefined }
    if (wanted.reserve === undefined) return wanted
    const spareCount = Math.max(0, this.#view.knownJobsMax - wanted.max)
    return { ...wanted, reserve: Math.min(wanted.reserve, fitting - wanted.max, Math.floor(spareCount / 2)) }
  }

  /** The number of jobs that a round with these requests can lease. */
  demandOf(requests: readonly JobRequest[]): number {
    return requests.map((request) => this.leaseRequestOf(request)).reduce((sum, { max, reserve = 0 }) => sum + max + reserve, 0)
  }

  /** The requests of a round, each limited to what its worker may lease. */
  workerCallsOf(calls: readonly PendingCall[], scanned: ScannedRange): WorkerCall[] {
    const polls = calls.filter((call) => call.servesConsumers).map((call) => this.#pollOf(call))
    const shares = this.#consumers.divide(polls, (this.#view.status?.readyCount ?? 0) + scanned.jobs.length).values()
    return calls.map(({ request, servesConsumers }) => {
      const wanted = this.#withRestOfBatch(request, calls.length, scanned)
      return { ...request, wanted: servesConsumers ? { ...wanted, max: shares.next().value as number } : wanted }
    })
  }

  /**
   * Raises the job limit of a `takesRest` request to the whole scanned range, which ends at a batch boundary. This applies only if the
   * request is the only one in its round.
   */
  #withRestOfBatch(request: JobRequest, callCount: number, { jobs }: ScannedRange): LeaseRequest {
    const wanted = this.leaseRequestOf(request)
    const isAlone = callCount === 1 && request.takesRest === true && wanted.max > 0
    return isAlone ? { ...wanted, max: Math.max(wanted.max, jobs.length) } : wanted
  }

  #pollOf({ request }: PendingCall): Poll {
    return { worker: request.worker, max: this.leaseRequestOf(request).max }
  }

  #pollsOf(calls: readonly PendingCall[]): Poll[] {
    return calls.filter((call) => call.servesConsumers && !call.isDone).map((call) => this.#pollOf(call))
  }
}
