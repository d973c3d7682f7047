/** Maps the errors of the Kafka client libraries to tidemark error codes, which use the same numbers. */
import { KAFKA_CODE } from '../../broker/transport/kafka/errors.ts'
import { ERRORS, type ErrorCode } from '../../protocol/errors.ts'

const BY_NUMBER = new Map<number, ErrorCode>(Object.entries(ERRORS).map(([code, { number }]) => [number, code as ErrorCode]))

/** Error names, codes and messages that indicate a connection failure or a timeout. */
const OF_NETWORK: readonly unknown[] = [
  'KafkaJSConnectionError',
  'KafkaJSConnectionClosedError',
  'KafkaJSRequestTimeoutError',
  'KafkaJSBrokerNotFound',
  'KafkaJSNoBrokerAvailableError',
  'KafkaJSGroupCoordinatorNotFound',
  'KafkaJSLockTimeout',
  'Broker not connected',
  'PLT_KFK_NETWORK',
  'PLT_KFK_TIMEOUT',
]

const OF_FETCH_SESSIONS: readonly unknown[] = [KAFKA_CODE.fetchSessionIdNotFound, KAFKA_CODE.invalidFetchSessionEpoch]

interface Thrown {
  readonly name?: string
  readonly code?: unknown
  /** The error number from the response, in @platformatic/kafka. */
  readonly apiCode?: number
  readonly message?: string
  readonly cause?: unknown
  readonly errors?: readonly unknown[]
}

/**
 * Returns the last error code from a node, UNAVAILABLE for a network error, or else the text of the error chain.
 *
 * A fetch session error counts only if no other error occurred. After a failover, @platformatic/kafka retries a fetch on the new leader
 * while another one is in flight there, and sends the same session epoch twice. That can repeat until its retries are exhausted.
 */
export function codeOf(thrown: unknown): string {
  const chain = [...chainOf(thrown)]
  const others = chain.filter(({ apiCode }) => !OF_FETCH_SESSIONS.includes(apiCode))
  return knownCodeOf(others) ?? knownCodeOf(chain) ?? chain.map(({ name, message }) => `${name}: ${message}`).join(' < ')
}

function knownCodeOf(all: readonly Thrown[]): string | undefined {
  const number = all.flatMap(({ code, apiCode = code }) => (typeof apiCode === 'number' ? [apiCode] : [])).at(-1)
  // In @platformatic/kafka, each rejected commit rejoins the group. The joins share one request, and all but the first treat its
  // MEMBER_ID_REQUIRED handshake as a failure. They report it if the consumer is closed during their backoff.
  if (number === KAFKA_CODE.memberIdRequired && all.at(-1)?.message === 'Client closed while retrying joinGroup.')
    return 'UNKNOWN_MEMBER_ID'
  if (number !== undefined) return BY_NUMBER.get(number) ?? `Kafka's error ${number}`
  const isOfNetwork = all.some(({ name, code, message }) => [name, code, message].some((word) => OF_NETWORK.includes(word)))
  return isOfNetwork ? 'UNAVAILABLE' : undefined
}

function* chainOf(thrown: unknown): Generator<Thrown> {
  if (typeof thrown !== 'object' || thrown === null) return
  const one = thrown as Thrown
  yield one
  for (const inner of one.errors ?? []) yield* chainOf(inner)
  yield* chainOf(one.cause)
}
