/** The errors of declarative configuration. */
import { TidemarkError } from '../../../protocol/errors.ts'
import { brand } from '../../../runtime/identity.ts'
import type { AppliedChange, ConfigurationProblem } from './types.ts'

const PROBLEMS_IN_MESSAGE_MAX = 10

/** A configuration is invalid or cannot be applied in place. Nothing was changed. The code is `INVALID_CONFIG`. */
export class ConfigurationError extends TidemarkError {
  /** All problems that were found. */
  readonly problems: readonly ConfigurationProblem[]

  constructor(problems: readonly ConfigurationProblem[]) {
    const listed = problems.slice(0, PROBLEMS_IN_MESSAGE_MAX).map(formatProblem)
    const more = problems.length > listed.length ? [`and ${problems.length - listed.length} more`] : []
    super('INVALID_CONFIG', `the configuration was not applied: ${[...listed, ...more].join('; ')}`, { outcome: 'failed' })
    this.problems = problems
  }
}
brand(ConfigurationError, 'ConfigurationError')

/** `Admin.apply` stopped at a change that failed. The code is that of the first failure. Applying again makes the remaining changes. */
export class ApplyError extends TidemarkError {
  /** Every change of the plan, with its status. */
  readonly changes: readonly AppliedChange[]

  constructor(cause: TidemarkError, changes: readonly AppliedChange[]) {
    const applied = changes.filter(({ status }) => status === 'applied').length
    super(cause.code, `apply stopped after ${applied} of ${changes.length} changes: ${cause.message}`, { cause, outcome: 'indeterminate' })
    this.changes = changes
  }
}
brand(ApplyError, 'ApplyError')

/** Formats a problem as `topics.orders.partitions: message`. */
export function formatProblem({ path, message }: ConfigurationProblem): string {
  const text = path.map((key, at) => (typeof key === 'number' ? `[${key}]` : `${at === 0 ? '' : '.'}${key}`)).join('')
  return text === '' ? message : `${text}: ${message}`
}
