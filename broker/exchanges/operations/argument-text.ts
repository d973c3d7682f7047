/** Formats arguments and bindings for people to read. `json-arguments.ts` has the form that can be parsed again. Pure. */
import { isUtf8 } from 'node:buffer'
import type { FieldTable, FieldValue } from '../message.ts'
import type { BindingDeclaration } from '../session-types.ts'

/** Arguments can fill a frame, which is too much for an audit entry. */
const AUDITED_LENGTH_MAX = 500

export function argumentText(table: FieldTable): string {
  return Array.from(table, ([name, field]) => `${name}=${fieldText(field)}`).join(', ')
}

/** What identifies a binding among those of its source. */
export function bindingText({ destinationType, destination, routingKey, arguments: table }: BindingDeclaration): string {
  const text = argumentText(table)
  const shown = text.length > AUDITED_LENGTH_MAX ? `${text.slice(0, AUDITED_LENGTH_MAX)}…` : text
  return `${destinationType} ${destination}, key ${JSON.stringify(routingKey)}${shown && `, arguments ${shown}`}`
}

function fieldText({ type, value }: FieldValue): string {
  switch (type) {
    case 'A':
      return `[${value.map(fieldText).join(', ')}]`
    case 'F':
      return `{${argumentText(value)}}`
    case 'S':
      return bytesText(value)
    case 'x':
      return `bytes(${bytesText(value)})`
    case 'T':
      return `timestamp(${value})`
    case 'f':
      return `float(${Number(value.toPrecision(7))})`
    case 'D':
      // One byte with the number of decimal places, and then the digits.
      return `decimal(${Number(`${value.readUInt32BE(1)}e-${value.readUInt8(0)}`)})`
    default:
      return String(value)
  }
}

function bytesText(bytes: Buffer): string {
  return isUtf8(bytes) ? JSON.stringify(bytes.toString()) : `0x${bytes.toString('hex')}`
}
