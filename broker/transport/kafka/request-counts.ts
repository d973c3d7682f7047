/** Counts the requests of Kafka clients, for `/metrics`. */
import { type Counters, KafkaApiCounters } from '../../limits/counters.ts'

export interface Answered {
  readonly api: string
  readonly tookMs: number
  readonly receivedBytes: number
  readonly sentBytes: number
  /** Undefined: the client wanted none. */
  readonly response: unknown
}

export function countRequest({ kafka }: Counters, { api, tookMs, receivedBytes, sentBytes, response }: Answered): void {
  let counters = kafka.get(api)
  if (counters === undefined) kafka.set(api, (counters = new KafkaApiCounters()))
  counters.latency.observe(tookMs)
  counters.receivedBytes += receivedBytes
  counters.sentBytes += sentBytes
  if (hasError(response)) counters.failedCount++
}

/** An error may stand at the top of a response, or with any topic, partition or group in it. */
function hasError(value: unknown): boolean {
  if (typeof value !== 'object' || value === null || Buffer.isBuffer(value)) return false
  if (Array.isArray(value)) return typeof value[0] === 'object' && value.some(hasError)
  const { errorCode = 0 } = value as { readonly errorCode?: number }
  return errorCode !== 0 || Object.values(value).some(hasError)
}
