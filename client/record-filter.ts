/** The `filter` option of consumers and tables, which warns about values that it cannot decode. */
import { Filter, NOT_JSON } from '../protocol/filter.ts'
import type { Warner } from './arguments.ts'

/** Throws `INVALID_REQUEST` for an invalid filter. Repeated warnings are suppressed and counted. */
export function recordFilter(option: string | readonly string[] | undefined, warnings: Warner | undefined): Filter {
  const filter: Filter = Filter.from(option, () => warnings?.warn('TIDEMARK_FILTER_UNDECODABLE', subject, PROBLEM))
  // A pattern may be part of a record, which warnings must not contain.
  const subject = `the filter on ${[...new Set(filter.conditions.map((condition) => condition.split('=')[0]))].join(', ')}`
  return filter
}

const PROBLEM = `it skips records whose values ${NOT_JSON}`
