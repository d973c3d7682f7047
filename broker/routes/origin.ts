/** The header that identifies a copy's original as `topic/partition/offset`. */
import type { HeaderEntry } from '../../protocol/batch-builder.ts'

const ORIGIN_HEADER = 'tidemark-route-origin'

export function withOrigin(headers: readonly HeaderEntry[], topic: string, partition: number, offset: number): HeaderEntry[] {
  // Ignore case, because readers that turn record headers into HTTP headers ignore it too.
  const others = headers.filter(([name]) => name.toLowerCase() !== ORIGIN_HEADER)
  return [...others, [ORIGIN_HEADER, Buffer.from(`${topic}/${partition}/${offset}`)]]
}

export function isCopyFrom(topic: string, headers: readonly HeaderEntry[]): boolean {
  return headers.some(([name, value]) => name === ORIGIN_HEADER && value?.toString().startsWith(`${topic}/`) === true)
}
