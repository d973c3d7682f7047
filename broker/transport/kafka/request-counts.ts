/** Counts the requests of Kafka clients, for `/metrics`. */
import { type Counters, KafkaApiCounters } from '../../limits/counters.ts'

export interface CompletedRequest {
  readonly api: string
  readonly tookMs: number
  readonly receivedBytes: number
  readonly sentBytes: number
  /** The response message, which is searched for error codes. Undefined if the request has no response (acks=0). */
  readonly response: unknown
}

export function countRequest({ kafka }: Counters, { api, tookMs, receivedBytes, sentBytes, response }: CompletedRequest): void {
  let counters = kafka.get(api)
  if (counters === undefined) kafka.set(api, (counters = new KafkaApiCounters()))
  counters.latency.observe(tookMs)
  counters.receivedBytes += receivedBytes
  counters.sentBytes += sentBytes
  if (hasError(response)) counters.failedCount++
}

/**
 * Whether a response contains any error code. The search is recursive, because an error code may be at the top level or in any topic,
 * partition or group.
 */
function hasError(value: unknown): boolean {
  if (typeof value !== 'object' || value === null || Buffer.isBuffer(value)) return false
  if (Array.isArray(value)) return typeof value[0] === 'object' && value.some(hasError)
  const { errorCode = 0 } = value as { readonly errorCode?: number }
  return errorCode !== 0 || Object.values(value).some(hasError)
}
