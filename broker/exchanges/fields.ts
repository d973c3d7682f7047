/** Reads, compares and stores the values of tables. Pure. */
import { isDeepStrictEqual } from 'node:util'
import type { FieldTable, FieldValue } from './message.ts'
import { decodeTable, encodeTable } from './operations/field-codec.ts'
import { textOf } from './operations/text-fields.ts'

const DECODED = new WeakMap<Buffer, FieldTable>()

export function integerOf(field: FieldValue | undefined): number | undefined {
  return field !== undefined && 'bBsuIil'.includes(field.type) ? Number(field.value) : undefined
}

export function itemsOf(field: FieldValue | undefined): readonly FieldValue[] {
  return field?.type === 'A' ? field.value : []
}

/** The text of a string, a number or a boolean. */
export function scalarText(field: FieldValue | undefined): string | undefined {
  return typeof field?.value === 'object' ? textOf(field) : field?.value.toString()
}

/** Ignores the width of integers, which depends on the client library. */
export function isSameField(one: FieldValue | undefined, other: FieldValue | undefined): boolean {
  const areIntegers = integerOf(one) !== undefined && integerOf(other) !== undefined
  return areIntegers ? scalarText(one) === scalarText(other) : isDeepStrictEqual(one?.value, other?.value)
}

/** Sorts the arguments, because their bytes identify a binding. */
export function storedArguments(table: FieldTable): Buffer {
  return table.size === 0 ? Buffer.alloc(0) : encodeTable(new Map([...table].sort(([a], [b]) => (a < b ? -1 : 1))))
}

export function argumentsOf({ arguments: bytes }: { readonly arguments: Buffer }): FieldTable {
  let table = DECODED.get(bytes)
  if (table === undefined) {
    table = bytes.length === 0 ? new Map() : decodeTable(bytes)
    DECODED.set(bytes, table)
  }
  return table
}
