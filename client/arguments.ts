/** Checks the types of the arguments that untyped code passes. `known-options.ts` checks options. */
import { TidemarkError } from '../protocol/errors.ts'

const NAMES_SHOWN_MAX = 5

/** Describes a value without its contents, which may be confidential. */
export function describeType(value: unknown): string {
  if (value === null || value === undefined) return String(value)
  if (typeof value !== 'object') return `a ${typeof value}`
  const tag = Object.prototype.toString.call(value).slice('[object '.length, -1)
  return tag === 'Object' ? `an object { ${Object.keys(value).slice(0, NAMES_SHOWN_MAX).join(', ')} }` : `an instance of ${tag}`
}

export function argumentError(name: string, value: unknown, expected: string): TidemarkError {
  return new TidemarkError('USAGE', `${name} is ${describeType(value)}, expected ${expected}`, { outcome: 'failed' })
}

export function isObject(value: unknown): value is Readonly<Record<string, unknown>> {
  return typeof value === 'object' && value !== null
}

export function checkFunction(value: unknown, name: string): void {
  if (typeof value !== 'function') throw argumentError(name, value, 'a function')
}

export function checkObjects(value: unknown, name: string): void {
  if (!Array.isArray(value) || !value.every(isObject)) throw argumentError(name, value, 'an array of objects')
}

/** Throws unless each of the arguments, given by name, is a string. */
export function checkNames(named: Readonly<Record<string, unknown>>): void {
  for (const [name, value] of Object.entries(named)) if (typeof value !== 'string') throw argumentError(`\`${name}\``, value, 'a string')
}

export function checkWholeNumbers(named: Readonly<Record<string, unknown>>): void {
  for (const [name, value] of Object.entries(named))
    if (!Number.isInteger(value)) throw argumentError(`\`${name}\``, value, 'a whole number')
}

/** Throws if an optional list is empty, because a node cannot distinguish that from an omitted list. */
export function checkSelection(list: readonly unknown[] | undefined, name: string, remedy = 'omit it to select all'): void {
  if (list === undefined) return
  if (!Array.isArray(list)) throw argumentError(`\`${name}\``, list, 'an array')
  if (list.length === 0) throw new TidemarkError('USAGE', `\`${name}\` is an empty list; ${remedy}`, { outcome: 'failed' })
}

export function checkSignal({ signal }: { readonly signal?: unknown }, owner: string): void {
  if (signal && typeof (signal as Partial<AbortSignal>).addEventListener !== 'function')
    throw argumentError(`the signal of ${owner}`, signal, 'an AbortSignal, such as controller.signal')
}

/** Formats a value that should be a number. A string, such as an environment variable, would otherwise look like a valid one. */
export function showNumber(value: unknown): string {
  return typeof value === 'string' ? `the string ${JSON.stringify(value)}` : String(value)
}
