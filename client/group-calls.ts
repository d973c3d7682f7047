/** Requests to a group's coordinator, with coordinator discovery and retries across failovers. */
import { formatAddress } from '../protocol/naming/addresses.ts'
import { fromErrorDetail } from '../protocol/grpc/error-wire.ts'
import { type ErrorCode, TidemarkError } from '../protocol/errors.ts'
import type { ClusterClient } from './cluster-client.ts'
import type { Witness } from './leader-watch.ts'
import { untilAborted, withRetries } from '../protocol/retry.ts'
import type { UnaryCalls } from './transport/transport.ts'
import { withAnySignal } from '../runtime/abort.ts'

export type GroupCallName =
  'heartbeat' | 'commitOffsets' | 'fetchOffsets' | 'describeGroups' | 'resetOffsets' | 'deleteGroups' | 'deleteOffsets'

export interface GroupCallControl {
  readonly signal?: AbortSignal | undefined
  /** The deadline for the call, including retries. Default: the client's request timeout. */
  readonly timeoutMs?: number | undefined
  /** The timeout of one attempt, after which the coordinator is looked up again. */
  readonly attemptTimeoutMs?: number
  /** Called before each attempt. */
  readonly onAttempt?: () => void
}

/** The default timeout of one attempt. It allows time for the coordinator to commit the change to its log. */
const ATTEMPT_TIMEOUT_MS = 5000

/** Errors after which the coordinator is looked up again. */
const REDISCOVERY_ERRORS: ReadonlySet<ErrorCode> = new Set([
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
  /** The coordinator according to the newest metadata that a witness has reported. The address is undefined if there is none. */
  #witnessed: { readonly metadataVersion: number; readonly address?: string | undefined } = { metadataVersion: 0 }

  constructor(client: ClusterClient, group: string) {
    this.#client = client
    this.group = group
  }

  /** Invalidates the cached coordinator, so that the next call looks it up. */
  forget(): void {
    this.#address = undefined
  }

  /** Retries the call until the deadline. `check` can throw to treat a response as a failed attempt. */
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
        const remainingMs = Math.max(1, deadlineMs - runtime.clock.monotonic())
        control.onAttempt?.()
        const timeoutMs = Math.min(control.attemptTimeoutMs ?? ATTEMPT_TIMEOUT_MS, remainingMs)
        return this.once(name, request, { signal, timeoutMs }, check)
      }),
    )
  }

  /** Makes a single attempt. If the coordinator has changed, the next attempt uses the new one. */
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
      const hasMoved = (witness: Witness): Promise<boolean> => this.#hasMoved(witness, address)
      const response = await this.#client.watch.during({ address, hasMoved }, signal, (own) =>
        untilAborted(this.#client.connection(address).call(name, request, { timeoutMs, signal: own }), own),
      )
      check(response)
      return response
    } catch (caught) {
      const error = TidemarkError.from(caught)
      if (!signal.aborted && REDISCOVERY_ERRORS.has(error.code)) {
        this.#address = hintOf(error)
        // The next coordinator may be newer than the witnessed one.
        this.#witnessed = { metadataVersion: 0 }
      }
      throw error
    }
  }

  async #hasMoved(witness: Witness, address: string): Promise<boolean> {
    const { metadataVersion } = witness
    if (metadataVersion > this.#witnessed.metadataVersion) {
      const [found] = (await witness.call('findCoordinators', { groups: [this.group] })).coordinators
      if (metadataVersion > this.#witnessed.metadataVersion)
        this.#witnessed = { metadataVersion, address: found?.host ? formatAddress(found.host, found.port) : undefined }
    }
    return (this.#witnessed.address ?? address) !== address
  }

  async #find(signal: AbortSignal, timeoutMs: number): Promise<string> {
    const { coordinators } = await this.#client.call('findCoordinators', { groups: [this.group] }, { signal, timeoutMs, isLookup: true })
    // Count each lookup as a response without new metadata. Repeated lookups suggest that the node keeps returning an outdated coordinator,
    // and this eventually makes the client switch to another node.
    this.#client.recordMetadataProgress(false)
    const [found] = coordinators
    if (found?.error !== undefined) throw fromErrorDetail(found.error)
    if (found === undefined || found.host === '') throw new TidemarkError('COORDINATOR_NOT_AVAILABLE')
    return formatAddress(found.host, found.port)
  }
}

function hintOf({ code, leader }: TidemarkError): string | undefined {
  return code === 'NOT_COORDINATOR' && leader !== undefined && leader.host !== '' ? formatAddress(leader.host, leader.port) : undefined
}
