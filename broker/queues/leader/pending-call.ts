/** A worker's request from its arrival at the partition leader until its response. */
import { TidemarkError, withOutcome } from '../../../protocol/errors.ts'
import type { Deadline } from '../../limits/deadlines.ts'
import { isExchangeWorker } from '../exchange-workers.ts'
import { changesQueue, type JobRequest, type JobResponse } from './job-request.ts'

export type ResponseCallback = (response: JobResponse | TidemarkError) => void

export class PendingCall implements Deadline {
  readonly request: JobRequest
  readonly arrivedMs: number
  /** True if a node requests messages for its AMQP and STOMP consumers. Its other requests do not wait. */
  readonly servesConsumers: boolean
  readonly #onResponse: ResponseCallback
  readonly #onExpiry: () => void
  /** True once the call has been completed or cancelled. */
  isDone = false
  /** True once the call has been part of a coordinator request that could have leased jobs to it. */
  isTried = false
  /**
   * The number of coordinator requests that included this call and did not definitely fail. If it is above 0, the call's settlements may
   * have been applied.
   */
  sentCount = 0
  /** True once the worker has been told that the call's changes were not applied. The call must not reach the coordinator after that. */
  isRefused = false

  constructor(request: JobRequest, arrivedMs: number, onResponse: ResponseCallback, onExpiry: () => void) {
    this.request = request
    this.arrivedMs = arrivedMs
    this.servesConsumers = request.wanted.max > 0 && request.deadlineMs > arrivedMs && isExchangeWorker(request.worker)
    this.#onResponse = onResponse
    this.#onExpiry = onExpiry
  }

  get atMs(): number {
    return this.request.deadlineMs
  }

  expired(): void {
    this.#onExpiry()
  }

  complete(response: JobResponse | TidemarkError): void {
    if (this.isDone) return
    this.isDone = true
    const isFailedChange = TidemarkError.is(response) && changesQueue(this.request)
    this.isRefused = isFailedChange && this.sentCount === 0
    this.#onResponse(isFailedChange && !this.isRefused ? withOutcome(response, 'indeterminate') : response)
  }
}
