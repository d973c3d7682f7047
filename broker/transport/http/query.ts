/** What stands behind the `?` of an address. */
import type http from 'node:http'
import { badRequest } from './json.ts'

/** Throws `INVALID_REQUEST` for a name that is not among `known`, or stands twice. */
export function queryOf<Name extends string>({ url = '' }: http.IncomingMessage, known: readonly Name[]): Partial<Record<Name, string>> {
  const given = new URLSearchParams(url.split('?').slice(1).join('?'))
  const values: Partial<Record<Name, string>> = {}
  for (const [name, value] of given) {
    const found = known.find((one) => one === name)
    if (found === undefined) throw badRequest(`there is no ${JSON.stringify(name.slice(0, 80))}, only ${known.join(', ')}`)
    if (values[found] !== undefined) throw badRequest(`${name} stands twice`)
    values[found] = value
  }
  return values
}

/** For routes that take all input from the body, where a parameter such as `?delay=1h` would be ignored. Throws `INVALID_REQUEST`. */
export function checkNoQuery({ url = '' }: http.IncomingMessage): void {
  const [name] = new URLSearchParams(url.split('?').slice(1).join('?')).keys()
  if (name !== undefined)
    throw badRequest(`the query parameter ${JSON.stringify(name.slice(0, 80))} is not allowed: a POST takes its fields in the body`)
}

/** Undefined: `text` is not given. */
export function numberOf(text: string | undefined, name: string, min: number, max: number): number | undefined {
  if (text === undefined) return undefined
  const number = /^\d{1,15}$/.test(text) ? Number(text) : Number.NaN
  if (number >= min && number <= max) return number
  throw badRequest(`${name} is ${JSON.stringify(text.slice(0, 80))}, expected a number from ${min} to ${max}`)
}
