/** Converts between errors and their recorded form. */
import type { RunFailure } from '../../protocol/gen/tidemark/v1/journals.ts'
import { failureOf } from '../../protocol/workflows/runs.ts'
import { brand, isError } from '../../runtime/identity.ts'
import { Reject } from '../queue/reject.ts'
import { chainOf, reasonWithCauses, stackWithCauses } from '../reason.ts'

const NAME_LENGTH_MAX = 100

/** The final failure of a step. Its `cause` has the recorded `name`, `message`, `code` and `stack` of the original error. */
export class StepFailed extends Error {
  /** The name of the step. */
  readonly step: string
  /** The recorded error. It is the same on the first execution and on a replay, so it is not an instance of the original class. */
  declare readonly cause: Error & { readonly code?: string }

  /** @internal */
  constructor(step: string, { name, message, code, stack }: RunFailure) {
    super(`step ${step} failed: ${message}`, { cause: Object.assign(new Error(message), { name, stack }, code !== '' && { code }) })
    this.name = 'StepFailed'
    this.step = step
  }
}
brand(StepFailed, 'StepFailed')

/** The recorded form of anything thrown. For the error of a step, it has that step's name and stack trace. */
export function recorded(error: unknown): RunFailure {
  const failed = chainOf(error).find((one) => one instanceof StepFailed)
  const origin = error === failed ? failed?.cause : error
  const { name = 'Error', code = '' } = isError(origin) ? (origin as Error & { readonly code?: unknown }) : {}
  const text = (value: unknown): string =>
    typeof value === 'string' || typeof value === 'number' ? String(value).slice(0, NAME_LENGTH_MAX) : ''
  return failureOf(reasonWithCauses(error) || `${String(error)} was thrown`, {
    name: origin instanceof Reject ? 'Reject' : text(name),
    code: text(code),
    stack: stackWithCauses(origin) ?? '',
    step: failed?.step ?? '',
  })
}
