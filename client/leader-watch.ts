/**
 * Detects that requests are waiting at a node that is no longer their leader or coordinator. A frozen or unreachable node cannot report
 * that, and a long poll to it looks like one to an idle node.
 *
 * While requests are overdue, the watch keeps a metadata long poll open to two nodes, the *witnesses*, so that one of them survives the
 * failure of any node. When the metadata changes, it asks that witness where the overdue requests belong, and abandons those whose leader
 * has moved. A witness has at most one poll and one lookup in flight, and nothing is resent to a node that is merely slow.
 */
import { splitAddress } from '../protocol/naming/addresses.ts'
import { TidemarkError } from '../protocol/errors.ts'
import { type RetryRuntime, sleep } from '../protocol/retry.ts'
import { linkAbort } from '../runtime/abort.ts'
import type { Timer } from '../runtime/runtime.ts'
import type { KnownNodes } from './known-nodes.ts'
import { metadataRequest } from './topic-metadata.ts'
import type { Transport, UnaryCalls } from './transport/transport.ts'

const OVERDUE_MS = 500
const CHECK_INTERVAL_MS = 250
const WITNESS_COUNT = 2
const POLL_WAIT_MS = 60_000
/** The timeout of a lookup, and the extra time allowed for the response to a poll. */
const RESPONSE_TIMEOUT_MS = 1500
/** How long a former leader has to complete its requests after a metadata change. Their outcome is then known. */
const HANDOVER_MS = 200
/** Limits the rate of polls while the metadata keeps changing, or no witness is available. */
const POLL_BACKOFF_MS = 300
const PROBE_TIMEOUT_MS = 500

export interface Witness {
  readonly address: string
  /** The node has at least this version. 0 until it has responded. */
  metadataVersion: number
  isChecking: boolean
  call<Name extends keyof UnaryCalls>(name: Name, request: UnaryCalls[Name][0], waitMs?: number): Promise<UnaryCalls[Name][1]>
}

/** Requests that are pending at one node. */
export interface WatchedRequests {
  readonly address: string
  /** When the oldest request was sent (monotonic). */
  sentMs(): number
  /** Whether a request belongs to another node now. Must call the witness at most once per metadata version. */
  hasMoved(witness: Witness): boolean | Promise<boolean>
  abandon(error: TidemarkError): void
}

export class LeaderWatch {
  readonly #runtime: RetryRuntime
  readonly #transport: Transport
  readonly #nodes: KnownNodes
  readonly #watched = new Set<WatchedRequests>()
  readonly #witnesses = new Set<Witness>()
  /** The probes in flight, by address. Each resolves with whether it has timed out. */
  readonly #probes = new Map<string, Promise<boolean>>()
  /** The highest version of any witness. One with a lower version is ignored, because it may be cut off from the cluster. */
  #newestVersion = 0
  #timer: Timer | undefined
  /** Ends the polls. Undefined while there are none. */
  #polling: AbortController | undefined
  #isClosed = false

  constructor(runtime: RetryRuntime, transport: Transport, nodes: KnownNodes) {
    this.#runtime = runtime
    this.#transport = transport
    this.#nodes = nodes
  }

  add(requests: WatchedRequests): void {
    if (this.#isClosed || this.#nodes.discovered.length < WITNESS_COUNT) return
    this.#watched.add(requests)
    this.#timer ??= this.#runtime.timers.every(CHECK_INTERVAL_MS, () => this.#tick())
  }

  delete(requests: WatchedRequests): void {
    this.#watched.delete(requests)
  }

  /** Watches a unary call. If it is abandoned, aborts the signal of `send` and rejects with `UNAVAILABLE`. */
  async during<Result>(
    { address, hasMoved }: Pick<WatchedRequests, 'address' | 'hasMoved'>,
    parent: AbortSignal | undefined,
    send: (signal: AbortSignal) => Promise<Result>,
  ): Promise<Result> {
    const { signal, abort, release } = linkAbort(parent)
    const sentMs = this.#runtime.clock.monotonic()
    const requests = { address, hasMoved, sentMs: () => sentMs, abandon: abort }
    this.add(requests)
    try {
      return await send(signal)
    } catch (error) {
      throw signal.aborted && parent?.aborted !== true ? signal.reason : error
    } finally {
      this.delete(requests)
      release()
    }
  }

  /**
   * Returns the `hasMoved` of a call that any node can serve: whether the node has failed to respond to a probe. It is probed once after
   * each change to the metadata of `knownVersion`, because the change may be its replacement.
   */
  whenSilent(address: string, knownVersion: number): WatchedRequests['hasMoved'] {
    let probedVersion = knownVersion
    let isSilent = false
    return ({ metadataVersion }) => {
      if (metadataVersion > probedVersion) void this.#probe(address).then((hasTimedOut) => (isSilent ||= hasTimedOut))
      probedVersion = Math.max(probedVersion, metadataVersion)
      return isSilent
    }
  }

  #probe(address: string): Promise<boolean> {
    const probe =
      this.#probes.get(address) ??
      this.#transport
        .connection(address)
        .call('describeTopics', metadataRequest([]), { timeoutMs: PROBE_TIMEOUT_MS })
        .then(
          () => false,
          (error: unknown) => TidemarkError.from(error).code === 'REQUEST_TIMED_OUT',
        )
        .finally(() => this.#probes.delete(address))
    this.#probes.set(address, probe)
    return probe
  }

  close(): void {
    this.#isClosed = true
    this.#stop()
  }

  #stop(): void {
    this.#timer?.cancel()
    this.#polling?.abort()
    this.#timer = this.#polling = undefined
    this.#witnesses.clear()
    this.#newestVersion = 0
  }

  #tick(): void {
    if (this.#watched.size === 0) this.#stop()
    else if (this.#polling !== undefined) for (const witness of this.#witnesses) void this.#check(witness)
    else if (this.#watched.values().some((requests) => this.#isOverdue(requests))) {
      this.#polling = new AbortController()
      for (let count = 0; count < WITNESS_COUNT; count++) void this.#keepPolling(this.#polling.signal)
    }
  }

  #isOverdue(requests: WatchedRequests): boolean {
    return this.#watched.has(requests) && this.#runtime.clock.monotonic() - requests.sentMs() >= OVERDUE_MS
  }

  /** Polls a witness until it fails, and then another one. Never rejects. */
  async #keepPolling(signal: AbortSignal): Promise<void> {
    while (!signal.aborted) {
      const witness = this.#chooseWitness(signal)
      this.#witnesses.add(witness)
      await this.#poll(witness, signal).catch(() => {})
      this.#witnesses.delete(witness)
      await sleep(POLL_BACKOFF_MS, this.#runtime.timers, signal).catch(() => {})
    }
  }

  async #poll(witness: Witness, signal: AbortSignal): Promise<never> {
    const { timers } = this.#runtime
    for (;;) {
      const request = { ...metadataRequest([]), afterVersion: witness.metadataVersion, maxWaitMs: POLL_WAIT_MS }
      const { metadataVersion } = await witness.call('describeTopics', request, witness.metadataVersion === 0 ? 0 : POLL_WAIT_MS)
      this.#newestVersion = Math.max(this.#newestVersion, metadataVersion)
      await sleep(HANDOVER_MS, timers, signal)
      witness.metadataVersion = metadataVersion
      void this.#check(witness)
      await sleep(POLL_BACKOFF_MS, timers, signal)
    }
  }

  /** Chooses a random node other than the second witness, and on another host if there is one. */
  #chooseWitness(signal: AbortSignal): Witness {
    const taken = [...this.#witnesses].map(({ address }) => address)
    const free = this.#nodes.discovered.filter((address) => !taken.includes(address))
    const apart = free.filter((address) => taken.every((other) => splitAddress(other)?.host !== splitAddress(address)?.host))
    const candidates = apart.length > 0 ? apart : free
    const address = candidates[Math.floor(this.#runtime.random.float() * candidates.length)] ?? this.#nodes.preferred
    const call: Witness['call'] = (name, request, waitMs = 0) =>
      this.#transport.connection(address).call(name, request, { timeoutMs: waitMs + RESPONSE_TIMEOUT_MS, signal })
    return { address, metadataVersion: 0, isChecking: false, call }
  }

  /** Never rejects. After a failed lookup, the next tick starts over. */
  async #check(witness: Witness): Promise<void> {
    if (witness.isChecking || witness.metadataVersion < Math.max(1, this.#newestVersion)) return
    witness.isChecking = true
    try {
      for (const requests of [...this.#watched]) {
        if (!this.#isOverdue(requests) || !(await requests.hasMoved(witness)) || !this.#watched.has(requests)) continue
        // The retry looks up its leader, which must not wait for the unresponsive node or get older metadata.
        this.#nodes.abandoned(requests.address, witness.address, this.#runtime.clock.monotonic())
        requests.abandon(new TidemarkError('UNAVAILABLE', `${requests.address} is not responding, and another node has taken over`))
      }
    } catch {
      // The requests still have their own timeouts.
    } finally {
      witness.isChecking = false
    }
  }
}
