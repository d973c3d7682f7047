/** Converts the text of one key or value to the bytes after its schema id. */
import { TidemarkError } from '../protocol/errors.ts'
import type { InputForm } from '../protocol/json/record-input.ts'
import type { SchemaFormat } from './format.ts'

export type JsonEncoder = ReturnType<SchemaFormat['jsonEncoder']>

export interface PayloadInput {
  readonly text: string
  readonly form: InputForm
  readonly message: string | undefined
}

/** The payload, or the reason why the text does not match the schema. */
export type EncodedPayload = Uint8Array | string

/** A reason can quote the input. */
const REASON_LENGTH_MAX = 500

export function encodePayload(encode: JsonEncoder, input: PayloadInput): EncodedPayload {
  let reason = ''
  for (const json of interpretationsOf(input)) {
    try {
      return encode(json, input.message)
    } catch (error) {
      reason ||= TidemarkError.from(error).message.slice(0, REASON_LENGTH_MAX)
    }
  }
  return reason
}

/** The key `17` can be a number or a string. An object or array is never taken for a string, because that would hide its errors. */
function interpretationsOf({ text, form }: PayloadInput): readonly string[] {
  if (form === 'json' || /^\s*[[{]/.test(text)) return [text]
  return form === 'string' ? [JSON.stringify(text), text] : [text, JSON.stringify(text)]
}
