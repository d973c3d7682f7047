/** The errors that a session reports to its transport. */
import { type ErrorCode, TidemarkError } from '../../../protocol/errors.ts'

/** Named after the reply codes of AMQP. The first four end a channel, and the others its connection. */
export type ExchangeErrorCode =
  | 'ACCESS_REFUSED'
  | 'NOT_FOUND'
  | 'RESOURCE_LOCKED'
  | 'PRECONDITION_FAILED'
  | 'CONNECTION_FORCED'
  | 'COMMAND_INVALID'
  | 'SYNTAX_ERROR'
  | 'RESOURCE_ERROR'
  | 'NOT_ALLOWED'
  | 'NOT_IMPLEMENTED'
  | 'INTERNAL_ERROR'

export class ExchangeError extends Error {
  readonly code: ExchangeErrorCode

  constructor(code: ExchangeErrorCode, message: string, options?: ErrorOptions) {
    super(message, options)
    this.code = code
  }

  static from(cause: unknown): ExchangeError {
    if (cause instanceof ExchangeError) return cause
    const error = TidemarkError.from(cause)
    return new ExchangeError(codeOf(error), error.message, { cause })
  }
}

/** The node has lost a lease, producer or transaction that it held for the client, typically in a failover. A new attempt can succeed. */
const LOST_STATE: ReadonlySet<ErrorCode> = new Set([
  'INVALID_RECORD_STATE',
  'TRANSACTION_ABORTED',
  'INVALID_TXN_STATE',
  'PRODUCER_FENCED',
  'INVALID_PRODUCER_EPOCH',
  'INVALID_PRODUCER_ID_MAPPING',
  'OUT_OF_ORDER_SEQUENCE',
])

function codeOf({ code, retriable }: TidemarkError): ExchangeErrorCode {
  if (code.endsWith('_AUTHORIZATION_FAILED')) return 'ACCESS_REFUSED'
  if (code === 'UNKNOWN_TOPIC' || code === 'UNKNOWN_TOPIC_ID') return 'NOT_FOUND'
  // Clients reconnect after this code, and then repeat their declarations.
  if (retriable || LOST_STATE.has(code) || code === 'UNAUTHENTICATED') return 'CONNECTION_FORCED'
  return code === 'INTERNAL' ? 'INTERNAL_ERROR' : 'PRECONDITION_FAILED'
}
