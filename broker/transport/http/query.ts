/** Parses and validates query strings. */
import type http from 'node:http'
import { invalidRequest } from '../../limits/request-checks.ts'
import type { Fields } from './route.ts'

/**
 * Returns the query parameters of a request. Throws `INVALID_REQUEST` for a parameter that is not in `known` or is repeated. Lists are
 * accepted but not returned: read them with `valuesOf`.
 */
export function queryOf<Name extends string>(request: http.IncomingMessage, known: Fields<Name>): Partial<Record<Name, string>> {
  const values: Partial<Record<Name, string>> = {}
  for (const [name, value] of parametersOf(request) as Iterable<[Name, string]>) {
    checkName('query parameter', name, Object.keys(known))
    if (values[name] !== undefined) throw invalidRequest(`the query parameter ${name} is repeated`)
    if (known[name].type !== 'array') values[name] = value
  }
  return values
}

export function checkName(kind: string, name: string, known: readonly string[]): void {
  if (!known.includes(name))
    throw invalidRequest(`unknown ${kind} ${JSON.stringify(name.slice(0, 80))}, expected one of ${known.join(', ')}`)
}

/** Returns all values of a repeatable query parameter. */
export function valuesOf(request: http.IncomingMessage, name: string): string[] {
  return parametersOf(request).getAll(name)
}

export function parametersOf({ url = '' }: http.IncomingMessage): URLSearchParams {
  return new URLSearchParams(url.split('?').slice(1).join('?'))
}

/** Rejects a query parameter such as `?delay=1h` that is named like a body field, because it would have no effect. Others are ignored. */
export function checkNotInQuery(request: http.IncomingMessage, fields: readonly string[]): void {
  const name = [...parametersOf(request).keys()].find((key) => fields.includes(key))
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

/** Parses a boolean query parameter, which is false if it is absent. */
export function flagOf(text: string | undefined, name: string): boolean {
  if (text === undefined || text === 'true' || text === 'false') return text === 'true'
  throw invalidRequest(`${name} is ${JSON.stringify(text.slice(0, 80))}, expected true or false`)
}
