/** Copies a value that waits for its schema, because the application may modify it as soon as `send` returns. */
import { isDate, isMap, isUint8Array } from 'node:util/types'

/** Unlike `structuredClone`, keeps buffers and classes. */
export function snapshot<T>(value: T, copies: Map<unknown, unknown> = new Map()): T {
  if (typeof value !== 'object' || value === null) return value
  if (copies.has(value)) return copies.get(value) as T
  if (isUint8Array(value)) return Uint8Array.prototype.slice.call(value) as T
  if (isDate(value)) return new Date(value) as T
  if (isMap(value)) return new Map([...value].map(([key, entry]) => [key, snapshot(entry, copies)])) as T
  const prototype: object | null = Object.getPrototypeOf(value)
  if (!Array.isArray(value) && mayHavePrivateState(prototype)) return value
  const copy: T = Array.isArray(value) ? new Array(value.length) : Object.create(prototype)
  copies.set(value, copy)
  for (const [name, field] of Object.entries(value))
    Object.defineProperty(copy, name, { value: snapshot(field, copies), enumerable: true, writable: true, configurable: true })
  return copy
}

/** Getters and `toJSON` can read private fields, which a copy would lack. */
function mayHavePrivateState(prototype: object | null): boolean {
  if (prototype === null || Object.getPrototypeOf(prototype) === null) return false
  const hasGetter = Object.values(Object.getOwnPropertyDescriptors(prototype)).some(({ get }) => get !== undefined)
  return hasGetter || 'toJSON' in prototype || mayHavePrivateState(Object.getPrototypeOf(prototype))
}
