/** The header that identifies a copy's original as `topic/partition/offset`. */
import type { HeaderEntry } from '../../protocol/records/batch-builder.ts'
import { utf8Bytes } from '../../protocol/bytes/buffers.ts'

const ORIGIN_HEADER = 'tidemark-route-origin'

export function withOrigin(headers: readonly HeaderEntry[], topic: string, partition: number, offset: number): HeaderEntry[] {
  const origin: HeaderEntry = [ORIGIN_HEADER, utf8Bytes(`${topic}/${partition}/${offset}`)]
  // Ignore case, because readers that turn record headers into HTTP headers ignore it too.
  return headers.length === 0 ? [origin] : [...headers.filter(([name]) => name.toLowerCase() !== ORIGIN_HEADER), origin]
}

export function isCopyFrom(topic: string, headers: readonly HeaderEntry[]): boolean {
  return headers.some(([name, value]) => name === ORIGIN_HEADER && value?.toString().startsWith(`${topic}/`) === true)
}
