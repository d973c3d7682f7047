/**
 * Maps tidemark errors to Kafka error codes. Error numbers below 1000 are Kafka's own. Each tidemark-specific error maps to the Kafka code
 * that makes a client react correctly.
 *
 * A response must not use a code that is newer than the request version, because clients treat unknown codes as fatal.
 */
import { ERRORS, type ErrorCode, TidemarkError } from '../../../protocol/errors.ts'

/** Kafka error codes that the handlers refer to by name. */
export const KAFKA_CODE = {
  none: 0,
  unknownServerError: -1,
  unknownTopicOrPartition: 3,
  leaderNotAvailable: 5,
  notLeaderOrFollower: 6,
  requestTimedOut: 7,
  coordinatorNotAvailable: 15,
  invalidTopic: 17,
  topicAuthorizationFailed: 29,
  unsupportedSaslMechanism: 33,
  illegalSaslState: 34,
  unsupportedVersion: 35,
  notController: 41,
  invalidRequest: 42,
  policyViolation: 44,
  operationNotAttempted: 55,
  storageError: 56,
  saslAuthenticationFailed: 58,
  unknownProducerId: 59,
  fetchSessionIdNotFound: 70,
  invalidFetchSessionEpoch: 71,
  memberIdRequired: 79,
  preferredLeaderNotAvailable: 80,
  unknownTopicId: 100,
  mismatchedEndpointType: 114,
  unsupportedEndpointType: 115,
  transactionAbortable: 120,
  shareSessionNotFound: 122,
  invalidShareSessionEpoch: 123,
} as const

/** The kind of request, which determines the error code that redirects the client to another node. */
export type RequestKind = 'data' | 'group' | 'admin'

const REDIRECT_CODES: Readonly<Record<RequestKind, number>> = {
  data: KAFKA_CODE.notLeaderOrFollower,
  group: KAFKA_CODE.coordinatorNotAvailable,
  admin: KAFKA_CODE.notController,
}

/**
 * The Kafka codes for group requests when the coordinator cannot write. Group clients understand only the codes that make them retry or
 * look up the coordinator again.
 */
const GROUP_CODES: Partial<Readonly<Record<ErrorCode, number>>> = {
  BUSY: ERRORS.COORDINATOR_LOAD_IN_PROGRESS.number,
  NOT_LEADER: ERRORS.NOT_COORDINATOR.number,
  NOT_ENOUGH_REPLICAS: KAFKA_CODE.coordinatorNotAvailable,
  NOT_ENOUGH_REPLICAS_AFTER_APPEND: KAFKA_CODE.coordinatorNotAvailable,
  REQUEST_TIMED_OUT: KAFKA_CODE.coordinatorNotAvailable,
  STORAGE_FAILED: KAFKA_CODE.coordinatorNotAvailable,
  DISK_FULL: KAFKA_CODE.coordinatorNotAvailable,
  CORRUPT_LOG: KAFKA_CODE.coordinatorNotAvailable,
}

const MAPPED_CODES: Partial<Readonly<Record<ErrorCode, number>>> = {
  UNKNOWN_PARTITION: KAFKA_CODE.unknownTopicOrPartition,
  // For requests that identify the topic by name: some clients fail on a topic id error if they never sent an id.
  UNKNOWN_TOPIC_ID: KAFKA_CODE.unknownTopicOrPartition,
  BUSY: KAFKA_CODE.requestTimedOut,
  // Producers retry this code, and know that nothing was written.
  BACKLOG_FULL: ERRORS.NOT_ENOUGH_REPLICAS.number,
  REGISTRY_UNAVAILABLE: ERRORS.NOT_ENOUGH_REPLICAS.number,
  DISK_FULL: KAFKA_CODE.storageError,
  CORRUPT_LOG: KAFKA_CODE.storageError,
  ARCHIVE_UNAVAILABLE: KAFKA_CODE.storageError,
  ARCHIVE_MISCONFIGURED: KAFKA_CODE.storageError,
  ARCHIVE_CORRUPT: KAFKA_CODE.storageError,
  TOPIC_MIRRORED: KAFKA_CODE.policyViolation,
  LIMIT_EXCEEDED: KAFKA_CODE.invalidRequest,
  UNAUTHENTICATED: KAFKA_CODE.saslAuthenticationFailed,
}

const FIRST_TIDEMARK_NUMBER = 1000

export function kafkaCodeOf(error: TidemarkError, kind: RequestKind = 'data'): number {
  const { code } = error
  if (code === 'SHUTTING_DOWN' || code === 'UNAVAILABLE') return REDIRECT_CODES[kind]
  const groupCode = kind === 'group' ? GROUP_CODES[code] : undefined
  if (groupCode !== undefined) return groupCode
  const { number } = ERRORS[code]
  return MAPPED_CODES[code] ?? (number < FIRST_TIDEMARK_NUMBER ? number : KAFKA_CODE.unknownServerError)
}

export interface ErrorFields {
  readonly errorCode: number
  readonly errorMessage: string | null
}

/** The error code and message for one entry of a response. */
export function errorFieldsOf(error: TidemarkError | undefined, kind: RequestKind = 'admin'): ErrorFields {
  return error === undefined
    ? { errorCode: KAFKA_CODE.none, errorMessage: null }
    : { errorCode: kafkaCodeOf(error, kind), errorMessage: error.message }
}
