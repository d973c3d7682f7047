/** Converts between strings and the values of tables, for the exchanges and their transports. */
import { utf8Bytes } from '../../../protocol/bytes/buffers.ts'
import type { FieldValue } from '../message.ts'

export function textField(text: string): FieldValue {
  return { type: 'S', value: utf8Bytes(text) }
}

export function textOf(field: FieldValue | undefined): string | undefined {
  return field?.type === 'S' ? field.value.toString() : undefined
}
