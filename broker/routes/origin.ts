/** The header that identifies a copy's original as `topic/partition/offset`. */
import type { HeaderEntry } from '../../protocol/records/batch-builder.ts'
import { ROUTE_ORIGIN_HEADER } from '../../protocol/records/origins.ts'

const ZERO = 0x30

/** The part of the header that all records of a partition share. */
export function originPrefix(topic: string, partition: number): Buffer {
  return Buffer.from(`${topic}/${partition}/`)
}

export function withOrigin(headers: readonly HeaderEntry[], prefix: Buffer, offset: number): HeaderEntry[] {
  const origin: HeaderEntry = [ROUTE_ORIGIN_HEADER, withDigits(prefix, offset)]
  // Ignore case, because readers that turn record headers into HTTP headers ignore it too.
  return headers.length === 0 ? [origin] : [...headers.filter(([name]) => name.toLowerCase() !== ROUTE_ORIGIN_HEADER), origin]
}

/** Faster than encoding a string for each record. */
function withDigits(prefix: Buffer, number: number): Buffer {
  let length = prefix.length + 1
  for (let limit = 10; limit <= number; limit *= 10) length++
  const bytes = Buffer.allocUnsafe(length)
  bytes.set(prefix)
  for (let at = length - 1, rest = number; at >= prefix.length; at--, rest = Math.floor(rest / 10)) bytes[at] = ZERO + (rest % 10)
  return bytes
}

export function isCopyFrom(topic: string, headers: readonly HeaderEntry[]): boolean {
  return headers.some(([name, value]) => name === ROUTE_ORIGIN_HEADER && value?.toString().startsWith(`${topic}/`) === true)
}
