/**
 * Checks the arguments that untyped code passes. An argument that cannot work fails with `USAGE`. One that has no effect causes a warning,
 * because working programs may pass it. New calls reject unknown options instead, with `known-options.ts`.
 */
import { TidemarkError } from '../protocol/errors.ts'
import { nearestName } from '../protocol/nearest-name.ts'
import type { Warnings } from './warnings.ts'

export type Warner = Pick<Warnings, 'warn'>

export const SIGNAL_ONLY = { signal: true } as const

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

export function checkSignal({ signal }: { readonly signal?: unknown }, owner: string): void {
  if (signal && typeof (signal as Partial<AbortSignal>).addEventListener !== 'function')
    throw argumentError(`the signal of ${owner}`, signal, 'an AbortSignal, such as controller.signal')
}

/** Warns about each option of `call` that is set but not `known`. `adviceFor` can replace the default advice. */
export function warnUnknown(
  warnings: Warner,
  call: string,
  options: unknown,
  known: object,
  adviceFor?: (name: string) => string | undefined,
): void {
  if (options === undefined || options === null) return
  if (!isObject(options) || Array.isArray(options) || 'addEventListener' in options) {
    const problem = `ignored ${describeType(options)} in place of an options object; ${listOptions(known)}`
    return warnings.warn('TIDEMARK_IGNORED_OPTION', call, problem)
  }
  if ('signal' in known) checkSignal(options, call)
  for (const name of Object.keys(options)) {
    if (Object.hasOwn(known, name) || options[name] === undefined) continue
    const advice = adviceFor?.(name) ?? suggestOption(name, known)
    warnings.warn('TIDEMARK_IGNORED_OPTION', call, `the option ${JSON.stringify(name)} has no effect; ${advice}`)
  }
}

/** Warns about a number or a boolean in place of an options object, as in `createTopic(name, 3)` or `{ retry: false }`. */
export function warnIfScalar(warnings: Warner, call: string, options: unknown): void {
  if (typeof options === 'number' || typeof options === 'boolean')
    warnings.warn('TIDEMARK_IGNORED_OPTION', call, `ignored ${options} in place of an options object`)
}

/** Formats a value that should be a number. A string, such as an environment variable, would otherwise look like a valid one. */
export function showNumber(value: unknown): string {
  return typeof value === 'string' ? `the string ${JSON.stringify(value)}` : String(value)
}

export function suggestOption(name: string, known: object): string {
  const nearest = nearestName(name, Object.keys(known))
  return nearest === undefined ? listOptions(known) : `did you mean ${nearest}?`
}

function listOptions(known: object): string {
  return `valid options: ${Object.keys(known).join(', ') || 'none'}`
}
