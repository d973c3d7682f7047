/** Parses and validates query strings. */
import type http from 'node:http'
import { invalidRequest } from '../../limits/request-checks.ts'

/** Returns the query parameters of a request. Throws `INVALID_REQUEST` for a parameter that is not in `known` or is repeated. */
export function queryOf<Name extends string>({ url = '' }: http.IncomingMessage, known: readonly Name[]): Partial<Record<Name, string>> {
  const given = new URLSearchParams(url.split('?').slice(1).join('?'))
  const values: Partial<Record<Name, string>> = {}
  for (const [name, value] of given) {
    const found = known.find((one) => one === name)
    if (found === undefined)
      throw invalidRequest(`unknown query parameter ${JSON.stringify(name.slice(0, 80))}, expected one of ${known.join(', ')}`)
    if (values[found] !== undefined) throw invalidRequest(`the query parameter ${name} is repeated`)
    values[found] = value
  }
  return values
}

/** Rejects a query parameter such as `?delay=1h` that is named like a body field, because it would have no effect. Others are ignored. */
export function checkNotInQuery({ url = '' }: http.IncomingMessage, fields: readonly string[]): void {
  const name = [...new URLSearchParams(url.split('?').slice(1).join('?')).keys()].find((key) => fields.includes(key))
  if (name !== undefined) throw invalidRequest(`the query parameter ${JSON.stringify(name)} is not allowed: it is a field of the body`)
}

/**
 * Parses an integer query parameter. Returns undefined if it is absent, and throws `INVALID_REQUEST` unless it is between `min` and `max`.
 */
export function numberOf(text: string | undefined, name: string, min: number, max: number): number | undefined {
  if (text === undefined) return undefined
  const number = /^\d{1,15}$/.test(text) ? Number(text) : Number.NaN
  if (number >= min && number <= max) return number
  throw invalidRequest(`${name} is ${JSON.stringify(text.slice(0, 80))}, expected a number from ${min} to ${max}`)
}
