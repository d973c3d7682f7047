/**
 * How a key or value names its schema. Either it starts with a zero byte and a big-endian 32-bit id, or a record header holds that prefix.
 * A header can instead hold the byte 1 and a 16-byte GUID.
 */
import { isUtf8 } from 'node:buffer'
import type { TidemarkError } from '../protocol/errors.ts'
import { isArrayAt, isJson, isObjectAt } from '../protocol/json/json-check.ts'
import type { SchemaType } from './format.ts'

export const SCHEMA_ID_HEADERS = { key: '__key_schema_id', value: '__value_schema_id' } as const

/** A number is an id, and a string a GUID. */
export type SchemaId = number | string

export interface Frame {
  readonly id: SchemaId
  readonly payload: Buffer
}

/** Names the schema of a framed key or value in JSON output. With `type`, the key or value has been decoded. */
export interface SchemaNote {
  readonly id?: number
  readonly guid?: string
  readonly type?: SchemaType
  /** The Protobuf message, unless it is the first of its schema. */
  readonly message?: string
  readonly error?: Pick<TidemarkError, 'code' | 'message' | 'retriable'>
}

export const FRAME_PREFIX_BYTES = 5
const GUID_PREFIX_BYTES = 17

export function framePrefix(id: number): Buffer {
  const prefix = Buffer.alloc(FRAME_PREFIX_BYTES)
  prefix.writeInt32BE(id, 1)
  return prefix
}

/** A result does not prove that the bytes were framed: a big-endian integer can also start with a zero. */
export function frameOf(bytes: Buffer, headerValue?: Buffer | null): Frame | undefined {
  const header = headerValue === undefined || headerValue === null ? undefined : (guidFrame(headerValue) ?? idFrame(headerValue))
  if (header === undefined) return idFrame(bytes)
  // The header also holds the message indexes of Protobuf.
  return { id: header.id, payload: header.payload.length === 0 ? bytes : Buffer.concat([header.payload, bytes]) }
}

/** Leading white space is not accepted, because it can be the length of an Avro string that contains JSON. */
export function isJsonContainer(payload: Buffer): boolean {
  return (isObjectAt(payload, 0) || isArrayAt(payload, 0)) && isUtf8(payload) && isJson(payload)
}

export function schemaNote(
  id: SchemaId,
  result: { readonly type: SchemaType; readonly message?: string | undefined } | { readonly error: TidemarkError },
): SchemaNote {
  const name = typeof id === 'number' ? { id } : { guid: id }
  if ('type' in result) return { ...name, type: result.type, ...(result.message !== undefined && { message: result.message }) }
  const { code, message, retriable } = result.error
  return { ...name, error: { code, message, retriable } }
}

function idFrame(bytes: Buffer): Frame | undefined {
  if (bytes.length < FRAME_PREFIX_BYTES || bytes[0] !== 0) return undefined
  const id = bytes.readInt32BE(1)
  return id > 0 ? { id, payload: bytes.subarray(FRAME_PREFIX_BYTES) } : undefined
}

function guidFrame(bytes: Buffer): Frame | undefined {
  if (bytes.length < GUID_PREFIX_BYTES || bytes[0] !== 1) return undefined
  const id = bytes.toString('hex', 1, GUID_PREFIX_BYTES).replace(/^(.{8})(.{4})(.{4})(.{4})/, '$1-$2-$3-$4-')
  return { id, payload: bytes.subarray(GUID_PREFIX_BYTES) }
}
