/** Classifies the errors of PostgreSQL, PgBouncer and the `pg` driver. */
import { causesOf, type DriverError } from './table.ts'

/** A deadlock or serialization failure, `lock_timeout`, and `statement_timeout` or a cancelled statement. The connection stays usable. */
const CONTENTION_STATES = /^(40...|55P03|57014)$/

/**
 * Connection errors, insufficient resources, a server that is stopping or starting, I/O errors, the idle and transaction timeouts, and a
 * read-only server during a failover.
 */
const OUTAGE_STATES = /^(08...|53...|57P0[1235]|58...|25P0[34]|25006)$/

/** PgBouncer reports all its errors as 08P01, so only the message identifies those that need a change of the configuration. */
const POOLER_MISCONFIGURATION =
  /^(\S+ authentication failed|no such (database|user)|unsupported startup parameter|login rejected|SSL required)/

/** The driver's timeouts and connection errors, which have no code. */
const DRIVER_FAILURE = /^(Query read timeout|Connection terminated|timeout exceeded when trying to connect)/

/** The SQLSTATE of an error that the server reported. */
export function stateOf(error: unknown): string | undefined {
  return typeof error === 'object' && error !== null && 'severity' in error && 'code' in error ? String(error.code) : undefined
}

/** Finds a failure after which a retry can succeed, in the error or its causes. */
export function transientCauseOf(error: unknown): DriverError | undefined {
  return causesOf(error).find(isTransient)
}

export function isContention(error: unknown): boolean {
  return CONTENTION_STATES.test(stateOf(error) ?? '')
}

function isTransient(error: DriverError): boolean {
  const state = stateOf(error)
  if (state === undefined) return typeof error['message'] === 'string' && DRIVER_FAILURE.test(error['message'])
  // PostgreSQL itself uses 08P01 for mistakes such as a wrong number of parameters. Unlike PgBouncer, it names the failing routine.
  if (state === '08P01') return error['routine'] === undefined && !POOLER_MISCONFIGURATION.test(String(error['message']))
  // A migration has changed the result type of a prepared statement. A new connection prepares it again.
  if (state === '0A000') return error['routine'] === 'RevalidateCachedQuery'
  return CONTENTION_STATES.test(state) || OUTAGE_STATES.test(state)
}
