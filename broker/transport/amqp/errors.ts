/** The reply codes with which the node closes a channel or a connection. */
import { ExchangeError } from '../../exchanges/operations/exchange-error.ts'
import { SHORT_STRING_BYTES_MAX } from '../../exchanges/operations/field-codec.ts'

const CHANNEL_CODES = { ACCESS_REFUSED: 403, NOT_FOUND: 404, RESOURCE_LOCKED: 405, PRECONDITION_FAILED: 406 }

const REPLY_CODES = {
  ...CHANNEL_CODES,
  CONNECTION_FORCED: 320,
  FRAME_ERROR: 501,
  SYNTAX_ERROR: 502,
  COMMAND_INVALID: 503,
  CHANNEL_ERROR: 504,
  UNEXPECTED_FRAME: 505,
  RESOURCE_ERROR: 506,
  NOT_ALLOWED: 530,
  NOT_IMPLEMENTED: 540,
  INTERNAL_ERROR: 541,
}

export class AmqpError extends Error {
  readonly code: keyof typeof REPLY_CODES

  constructor(code: AmqpError['code'], message: string, options?: ErrorOptions) {
    super(message, options)
    this.code = code
  }

  static from(cause: unknown): AmqpError {
    if (cause instanceof AmqpError) return cause
    const { code, message } = ExchangeError.from(cause)
    return new AmqpError(code, message, { cause })
  }

  get endsConnection(): boolean {
    return !(this.code in CHANNEL_CODES)
  }

  get replyCode(): number {
    return REPLY_CODES[this.code]
  }

  /** Has RabbitMQ's format, which some clients parse. */
  get replyText(): string {
    return truncated(`${this.code} - ${this.message}`)
  }
}

/** Returns the whole characters of `text` that fit in a short string. */
export function truncated(text: string): string {
  const bytes = Buffer.alloc(SHORT_STRING_BYTES_MAX)
  return bytes.toString('utf8', 0, bytes.write(text))
}
