/** Shared helpers for client tests: a client of the fake broker, and an accelerated clock. */
import { ClusterClient } from '../../client/cluster-client.ts'
import { Tidemark } from '../../client/connect.ts'
import { createGrpcTransport } from '../../client/transport/grpc-transport.ts'
import type { RetryRuntime } from '../../protocol/retry.ts'
import type { Transport } from '../../client/transport/transport.ts'
import { BatchBuilder } from '../../protocol/records/batch-builder.ts'
import type { ErrorCode } from '../../protocol/errors.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { nodeClock, nodeRandom, nodeTimers } from '../../runtime/node.ts'
import type { Timer } from '../../runtime/runtime.ts'
import type { FakeBroker } from './fake-broker.ts'

const FOR_EVER_MS = 3_600_000

/** If the test process stalls for longer than this, the accelerated clock ignores the excess time. */
const PAUSE_MAX_MS = 10

/**
 * A real runtime whose clock and timers run `speed` times as fast. They stop while this process is descheduled. The fake broker runs in the
 * same process, so a deadline could otherwise expire before the broker had a chance to respond.
 */
export function fastRuntime(speed: number): RetryRuntime {
  let lastMs = nodeClock.monotonic()
  let passedMs = 0
  const monotonic = (): number => {
    const nowMs = nodeClock.monotonic()
    passedMs += Math.min(nowMs - lastMs, PAUSE_MAX_MS)
    lastMs = nowMs
    return passedMs * speed
  }
  const after = (delayMs: number, run: () => void): Timer => {
    const dueMs = monotonic() + delayMs
    const wait = (): Timer => nodeTimers.after(Math.max(0, Math.min((dueMs - monotonic()) / speed, PAUSE_MAX_MS / 2)), check)
    const check = (): void => {
      if (monotonic() < dueMs) timer = wait()
      else run()
    }
    let timer = wait()
    return { cancel: () => timer.cancel() }
  }
  const every = (periodMs: number, run: () => void): Timer => {
    const again = (): void => {
      timer = after(periodMs, again)
      run()
    }
    let timer = after(periodMs, again)
    return { cancel: () => timer.cancel() }
  }
  return { clock: { now: nodeClock.now, monotonic }, timers: { after, every, nextTurn: nodeTimers.nextTurn }, random: nodeRandom }
}

/** The real transport, with call timeouts measured on the client's clock. */
function fastTransport({ timers }: RetryRuntime): Transport {
  const real = createGrpcTransport(nodeClock, { direct: false })
  return {
    connection(address) {
      const connection = real.connection(address)
      return {
        async call(name, request, { timeoutMs, signal }) {
          const late = new AbortController()
          const deadline = timers.after(timeoutMs, () => late.abort())
          const signals = signal === undefined ? [late.signal] : [late.signal, signal]
          try {
            return await connection.call(name, request, { timeoutMs: FOR_EVER_MS, signal: AbortSignal.any(signals) })
          } catch (error) {
            if (!late.signal.aborted) throw error
            throw new TidemarkError('REQUEST_TIMED_OUT', `${address} did not respond within ${(timeoutMs / 1000).toFixed(1)} s`)
          } finally {
            deadline.cancel()
          }
        },
        openProduce: (events) => connection.openProduce(events),
        openFetch: (events) => connection.openFetch(events),
        openWork: (events) => connection.openWork(events),
      }
    },
    close: () => real.close(),
  }
}

export function clientOf(
  broker: FakeBroker,
  options: { readonly speed?: number; readonly requestTimeoutMs?: number; readonly runtime?: RetryRuntime } = {},
): Tidemark {
  const runtime = options.runtime ?? fastRuntime(options.speed ?? 1)
  return new Tidemark(
    new ClusterClient({
      runtime,
      transport: fastTransport(runtime),
      bootstrap: broker.addresses,
      requestTimeoutMs: options.requestTimeoutMs ?? 120_000,
    }),
  )
}

/**
 * Creates a client whose clock runs at a tenth of real time. A stall on a busy machine then does not look like an unresponsive node, which
 * would cause extra requests.
 */
export function patientClientOf(broker: FakeBroker): Tidemark {
  return clientOf(broker, { speed: 0.1 })
}

/** Returns the error that `work` rejects with. Throws if `work` resolves. */
export async function failureOf(work: Promise<unknown>): Promise<TidemarkError> {
  const error = await work.then(
    (value) => new Error(`resolved with ${String(value)}`),
    (caught: unknown) => caught,
  )
  return asTidemarkError(error)
}

/** Returns `error` if it is a `TidemarkError`, and rethrows it otherwise. */
export function asTidemarkError(error: unknown): TidemarkError {
  if (TidemarkError.is(error)) return error
  throw error
}

export async function codeOf(work: Promise<unknown>): Promise<ErrorCode> {
  return (await failureOf(work)).code
}

/** One batch with these values. */
export async function batchOf(values: readonly string[], timestampMs = 1000): Promise<Buffer> {
  const builder = new BatchBuilder()
  for (const value of values) builder.append(null, Buffer.from(value), timestampMs)
  return builder.buildSync()
}

/** Resolves once `isTrue` returns true. Polls on every event loop iteration. */
export async function until(isTrue: () => boolean): Promise<void> {
  while (!isTrue()) await new Promise((resolve) => setImmediate(resolve))
}

export function numbers(count: number, from = 0): string[] {
  return Array.from({ length: count }, (_, n) => String(from + n))
}
