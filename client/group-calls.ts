/** Calls to the coordinator of a group. When the coordinator moves to another node, the calls follow. */
import { formatAddress } from '../protocol/addresses.ts'
import { fromErrorDetail } from '../protocol/error-wire.ts'
import { type ErrorCode, TidemarkError } from '../protocol/errors.ts'
import type { ClusterClient } from './cluster-client.ts'
import { untilAborted, withRetries } from '../protocol/retry.ts'
import type { UnaryCalls } from './transport/transport.ts'
import { withAnySignal } from '../runtime/abort.ts'

export type GroupCallName =
  | 'heartbeat'
  | 'commitOffsets'
  | 'fetchOffsets'
  | 'describeGroups'
  | 'resetOffsets'
  | 'deleteGroups'
  | 'deleteOffsets'

export interface GroupCallControl {
  readonly signal?: AbortSignal | undefined
  /** How long the call may take, retries included. Default: the client's request timeout. */
  readonly timeoutMs?: number | undefined
  /** How long one attempt may take before the client looks for the coordinator again. */
  readonly attemptTimeoutMs?: number
  /** Called before each attempt. */
  readonly onAttempt?: () => void
}

/** How long to wait for one node, which commits before it answers: another one may coordinate the group by now. */
const ATTEMPT_TIMEOUT_MS = 5000

/** Errors after which the client looks for the coordinator again, because this node may not be it any more. */
const ELSEWHERE: ReadonlySet<ErrorCode> = new Set([
  'NOT_COORDINATOR',
  'COORDINATOR_NOT_AVAILABLE',
  'UNAVAILABLE',
  'REQUEST_TIMED_OUT',
  'SHUTTING_DOWN',
  'CANCELLED',
])

export class GroupCalls {
  readonly group: string
  readonly #client: ClusterClient
  #address: string | undefined

  constructor(client: ClusterClient, group: string) {
    this.#client = client
    this.group = group
  }

  /** Makes the next call look for the coordinator again: the one that is known may have been deposed. */
  forget(): void {
    this.#address = undefined
  }

  /** Repeats the call until the coordinator answers or time is up. `check` may throw, which makes an answer a failed attempt. */
  async call<Name extends GroupCallName>(
    name: Name,
    request: UnaryCalls[Name][0],
    control: GroupCallControl = {},
    check: (response: UnaryCalls[Name][1]) => void = () => {},
  ): Promise<UnaryCalls[Name][1]> {
    const { runtime, requestTimeoutMs, closed } = this.#client
    const deadlineMs = runtime.clock.monotonic() + (control.timeoutMs ?? requestTimeoutMs)
    return withAnySignal([control.signal, closed], (signal) =>
      withRetries(runtime, deadlineMs, signal, () => {
        const leftMs = Math.max(1, deadlineMs - runtime.clock.monotonic())
        control.onAttempt?.()
        const timeoutMs = Math.min(control.attemptTimeoutMs ?? ATTEMPT_TIMEOUT_MS, leftMs)
        return this.once(name, request, { signal, timeoutMs }, check)
      }),
    )
  }

  /** Makes one attempt. If it fails because the coordinator moved, the next attempt looks for the new one. */
  async once<Name extends GroupCallName>(
    name: Name,
    request: UnaryCalls[Name][0],
    control: { readonly signal: AbortSignal; readonly timeoutMs: number },
    check: (response: UnaryCalls[Name][1]) => void = () => {},
  ): Promise<UnaryCalls[Name][1]> {
    const { signal, timeoutMs } = control
    const address = this.#address ?? (await this.#find(signal, timeoutMs))
    this.#address = address
    try {
      const response = await untilAborted(this.#client.connection(address).call(name, request, { timeoutMs, signal }), signal)
      check(response)
      return response
    } catch (caught) {
      const error = TidemarkError.from(caught)
      if (!signal.aborted && ELSEWHERE.has(error.code)) this.#address = hintOf(error)
      throw error
    }
  }

  async #find(signal: AbortSignal, timeoutMs: number): Promise<string> {
    const { coordinators } = await this.#client.call('findCoordinators', { groups: [this.group] }, { signal, timeoutMs })
    // A client that was told the right coordinator does not ask again. So each question counts against the node that answered: it may be
    // cut off from the others.
    this.#client.toldNews(false)
    const [found] = coordinators
    if (found?.error !== undefined) throw fromErrorDetail(found.error)
    if (found === undefined || found.host === '') throw new TidemarkError('COORDINATOR_NOT_AVAILABLE')
    return formatAddress(found.host, found.port)
  }
}

function hintOf({ code, leader }: TidemarkError): string | undefined {
  return code === 'NOT_COORDINATOR' && leader !== undefined && leader.host !== '' ? formatAddress(leader.host, leader.port) : undefined
}
