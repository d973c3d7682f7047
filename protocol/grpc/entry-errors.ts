/** Converts the errors in a response whose entries succeed or fail individually. Inside a node they are `TidemarkError`s. */
import type { TidemarkError } from '../errors.ts'
import type { ErrorDetail } from '../gen/tidemark/v1/errors.ts'
import { fromErrorDetail, toErrorDetail } from './error-wire.ts'

/** A generated message as a node holds it: each `error` is a `TidemarkError`, and the lists are readonly. */
export type Internal<Message> = {
  readonly [Field in keyof Message]: Field extends 'error'
    ? TidemarkError | undefined
    : Message[Field] extends readonly (infer Entry)[]
      ? readonly Internal<Entry>[]
      : Message[Field]
}

export function encodeErrors<Message extends object>(response: Internal<Message>): Message {
  return mapErrors(response, (error: TidemarkError) => toErrorDetail(error)) as Message
}

export function decodeErrors<Message extends object>(response: Message): Internal<Message> {
  return mapErrors(response, (detail: ErrorDetail) => fromErrorDetail(detail)) as Internal<Message>
}

/** Converts the `error` of the response, and that of each entry in its lists. */
function mapErrors(response: object, convert: (error: never) => object): object {
  const converted = (entry: { readonly error?: never }): object =>
    entry.error === undefined ? entry : { ...entry, error: convert(entry.error) }
  const fields = Object.entries(response).map(([field, value]) => [field, Array.isArray(value) ? value.map(converted) : value])
  return converted(Object.fromEntries(fields))
}
