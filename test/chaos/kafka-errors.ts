/** What the libraries for Kafka's protocol throw, as codes of ours: they have the same numbers. */
import { ERRORS, type ErrorCode } from '../../protocol/errors.ts'

const BY_NUMBER = new Map<number, ErrorCode>(Object.entries(ERRORS).map(([code, { number }]) => [number, code as ErrorCode]))

/** Names, codes and messages of errors that say: no connection, or no answer in time. */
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

interface Thrown {
  readonly name?: string
  readonly code?: unknown
  /** Of @platformatic/kafka: the number a node has sent. */
  readonly apiCode?: number
  readonly message?: string
  readonly cause?: unknown
  readonly errors?: readonly unknown[]
}

/** The last thing a node has said; that none did; or what was thrown, as it is. */
export function codeOf(thrown: unknown): string {
  const all = [...chainOf(thrown)]
  const number = all.flatMap(({ code, apiCode = code }) => (typeof apiCode === 'number' ? [apiCode] : [])).at(-1)
  if (number !== undefined) return BY_NUMBER.get(number) ?? `Kafka's error ${number}`
  if (all.some(({ name, code, message }) => [name, code, message].some((word) => OF_NETWORK.includes(word)))) return 'UNAVAILABLE'
  return all.map(({ name, message }) => `${name}: ${message}`).join(' < ')
}

function* chainOf(thrown: unknown): Generator<Thrown> {
  if (typeof thrown !== 'object' || thrown === null) return
  const one = thrown as Thrown
  yield one
  for (const inner of one.errors ?? []) yield* chainOf(inner)
  yield* chainOf(one.cause)
}
