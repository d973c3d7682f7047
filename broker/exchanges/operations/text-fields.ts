/** Converts between strings and the values of tables, for the exchanges and their transports. */
import type { FieldValue } from '../message.ts'

export function textField(text: string): FieldValue {
  return { type: 'S', value: Buffer.from(text) }
}

export function textOf(field: FieldValue | undefined): string | undefined {
  return field?.type === 'S' ? field.value.toString() : undefined
}
