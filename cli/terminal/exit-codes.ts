/** Maps error codes to the exit status of the CLI. */
import { ERRORS, type ErrorCode } from '../../protocol/errors.ts'
import { note } from './output.ts'

export const EXIT = { ok: 0, failed: 1, usage: 2, notFound: 3, refused: 4, unhealthy: 10, differences: 11, interrupted: 130 } as const

const USAGE_CODES: ReadonlySet<ErrorCode> = new Set([
  'USAGE',
  'INVALID_CONFIG',
  'INVALID_TOPIC_NAME',
  'INVALID_PARTITIONS',
  'INVALID_REPLICATION_FACTOR',
  'INVALID_ACKS',
  'INVALID_GROUP_ID',
  'OFFSET_NOT_COMMITTED',
  'INVALID_REQUEST',
  'UNSUPPORTED_COMPRESSION',
])

/** Errors for commands that are valid but conflict with the current state. */
const REFUSED_CODES: ReadonlySet<ErrorCode> = new Set([
  'INSECURE_LISTEN',
  'TOPIC_ALREADY_EXISTS',
  'SCHEDULE_ALREADY_EXISTS',
  'SUBSCRIPTION_ALREADY_EXISTS',
  'ROUTE_ALREADY_EXISTS',
  'MIRROR_ALREADY_EXISTS',
  'MIRROR_NOT_READY',
  'ROUTE_LOOP',
  'QUEUE_SETTINGS_CONFLICT',
  'TOPIC_NOT_COMPACTED',
  'NON_EMPTY_GROUP',
  'GROUP_SUBSCRIBED_TO_TOPIC',
  'NODE_IN_USE',
])

export function exitCodeOf(code: ErrorCode): number {
  if (REFUSED_CODES.has(code)) return EXIT.refused
  if (USAGE_CODES.has(code)) return EXIT.usage
  return ERRORS[code].grpc === 5 ? EXIT.notFound : EXIT.failed
}

/** Reports that the state of a job or run does not allow what was requested. */
export function refuse(problem: string): void {
  note(`error: ${problem}`)
  process.exitCode = EXIT.refused
}
