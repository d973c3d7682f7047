/** Amazon's error types, and the translation of the node's errors into them. */
import { TARGET_KEY } from '../../../protocol/jobs/dead-letter-targets.ts'
import { ERRORS, type ErrorCode, TidemarkError } from '../../../protocol/errors.ts'
import { connectStatusOf } from '../http/status.ts'

const LEGACY = 'AWS.SimpleQueueService.'

/** Each type's HTTP status and, if it differs from the type, its code in the Query protocol, which many clients still match. */
const TYPES = {
  AccessDenied: [403],
  BatchEntryIdsNotDistinct: [400, `${LEGACY}BatchEntryIdsNotDistinct`],
  BatchRequestTooLong: [400, `${LEGACY}BatchRequestTooLong`],
  EmptyBatchRequest: [400, `${LEGACY}EmptyBatchRequest`],
  ExpiredToken: [403],
  IncompleteSignature: [400],
  InternalFailure: [500],
  InvalidAction: [400],
  InvalidAddress: [404],
  InvalidAttributeName: [400],
  InvalidAttributeValue: [400],
  InvalidBatchEntryId: [400, `${LEGACY}InvalidBatchEntryId`],
  InvalidClientTokenId: [403],
  InvalidMessageContents: [400],
  InvalidParameterValueException: [400, 'InvalidParameterValue'],
  InvalidSecurity: [403],
  MissingAuthenticationToken: [403],
  MissingRequiredParameterException: [400, 'MissingParameter'],
  OverLimit: [403],
  QueueDoesNotExist: [400, `${LEGACY}NonExistentQueue`],
  QueueNameExists: [400, 'QueueAlreadyExists'],
  ReceiptHandleIsInvalid: [404],
  RequestExpired: [400],
  RequestThrottled: [403],
  ResourceNotFoundException: [404],
  SerializationException: [400, 'MalformedInput'],
  ServiceUnavailable: [503],
  SignatureDoesNotMatch: [403],
  TooManyEntriesInBatchRequest: [400, `${LEGACY}TooManyEntriesInBatchRequest`],
  UnsupportedOperation: [400, `${LEGACY}UnsupportedOperation`],
} as const satisfies Record<string, readonly [status: number, code?: string]>

export type SqsErrorType = keyof typeof TYPES

const NATIVE: Partial<Record<ErrorCode, SqsErrorType>> = {
  BACKLOG_FULL: 'RequestThrottled',
  BUSY: 'RequestThrottled',
  INTERNAL: 'InternalFailure',
  INVALID_CONFIG: 'InvalidAttributeValue',
  INVALID_PARTITIONS: 'OverLimit',
  INVALID_UPDATE_VERSION: 'RequestThrottled',
  UNAUTHENTICATED: 'InvalidClientTokenId',
  UNKNOWN_TOPIC: 'QueueDoesNotExist',
  UNKNOWN_TOPIC_ID: 'QueueDoesNotExist',
  UPGRADE_REQUIRED: 'UnsupportedOperation',
}

export class SqsError extends Error {
  readonly type: SqsErrorType
  readonly status: number
  readonly code: string

  constructor(type: SqsErrorType, message: string) {
    super(message)
    const [status, code = type] = TYPES[type]
    this.type = type
    this.status = status
    this.code = code
  }

  static from(caught: unknown): SqsError {
    if (caught instanceof SqsError) return caught
    const error = TidemarkError.from(caught)
    const type = typeOf(error)
    const prefix = type === 'ServiceUnavailable' ? 'the cluster cannot serve the request now (see `tidemark cluster health`): ' : ''
    return new SqsError(type, prefix + error.message.replace(TARGET_KEY, 'the target in the RedrivePolicy'))
  }

  /** False if the same request can succeed later. */
  get isSenderFault(): boolean {
    return this.status < 500 && this.type !== 'RequestThrottled'
  }
}

function typeOf({ code, retriable, outcome }: TidemarkError): SqsErrorType {
  const [, status] = connectStatusOf(ERRORS[code].grpc)
  if (status === 403) return 'AccessDenied'
  return (
    NATIVE[code] ?? (retriable || status >= 499 || outcome === 'indeterminate' ? 'ServiceUnavailable' : 'InvalidParameterValueException')
  )
}

export function invalidParameter(message: string): SqsError {
  return new SqsError('InvalidParameterValueException', message)
}

/** Shows a value from a request in an error message. */
export function quoted(value: unknown): string {
  if (typeof value === 'object' && value !== null) return Array.isArray(value) ? 'a list' : 'an object'
  return JSON.stringify(typeof value === 'string' && value.length > 100 ? `${value.slice(0, 100)}…` : value)
}
