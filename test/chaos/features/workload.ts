/** Code that the workloads of a feature client share. */
import { type Message, TidemarkError } from '../../../client/index.ts'
import type { Chance } from '../../support/random.ts'
import { sleep, type TidemarkLife } from '../client-process.ts'

/** The maximum number of unfinished operations of a workload. */
const IN_FLIGHT_MAX = 100

/** The context of one workload, with its own history file. */
export interface WorkloadContext extends TidemarkLife {
  readonly chance: Chance
}

/** Starts `operation` every `periodMs` until the process is stopped, and then waits for the unfinished operations. */
export async function repeat(
  context: WorkloadContext,
  periodMs: number,
  operation: (id: number) => Promise<void>,
  inFlightMax = IN_FLIGHT_MAX,
): Promise<void> {
  const inFlight = new Set<Promise<void>>()
  while (!context.stop.aborted) {
    if (inFlight.size < inFlightMax) {
      const one: Promise<void> = operation(context.nextId())
        .catch((error: unknown) => recordError(context, error))
        .finally(() => inFlight.delete(one))
      inFlight.add(one)
    }
    await sleep(periodMs, context.stop)
  }
  await Promise.all(inFlight)
}

/** Records an error for the checker, unless it is the cancellation that stops the process. */
export function recordError({ history, stop }: WorkloadContext, error: unknown): void {
  const { code, message } = TidemarkError.from(error)
  if (code !== 'CANCELLED' || !stop.aborted) history.write({ op: 'error', error: code, why: message })
}

/** The value of a record, without padding. */
export function valueOf({ value }: Message<Buffer, Buffer>): string {
  return String(value).trimEnd()
}

/** The scheduled time of the run that wrote a record. */
export function runTimeOf({ headers }: Message<Buffer, Buffer>): string {
  return String(headers.get('tidemark-delayed-timestamp'))
}
