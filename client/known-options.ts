/** Rejects unknown option names and values. Otherwise a misspelled option would silently fall back to its default. */
import { TidemarkError } from '../protocol/errors.ts'
import { nearestName } from '../protocol/naming/nearest-name.ts'
import { checkNames, checkSignal, describeType, isObject } from './arguments.ts'

/** The set of valid option names. The type ensures that it is complete. */
export type KnownOptions<Options> = Readonly<Record<keyof Options, true>>

const NO_HINTS = {}
const SIGNAL_ONLY = { signal: true }

/**
 * Throws `USAGE` for an unknown option, and suggests a similar name. `owner` names the configured object in the error message, such as `a
 * producer`. `hints` has advice for specific unknown names.
 */
export function checkKnown<Options extends object>(
  options: Options,
  known: KnownOptions<Options>,
  owner: string,
  hints: Readonly<Record<string, string>> = NO_HINTS,
): void {
  if (!isObject(options) || Array.isArray(options) || 'addEventListener' in options)
    throw new TidemarkError('USAGE', `the options of ${owner} are ${describeType(options)}, expected an object`, { outcome: 'failed' })
  if ('signal' in known) checkSignal(options, owner)
  for (const name of Object.keys(options)) {
    if (Object.hasOwn(known, name)) continue
    const nearest = nearestName(name, Object.keys(known))
    const hint = Object.hasOwn(hints, name) ? hints[name] : nearest && `did you mean ${nearest}?`
    const advice = hint ?? `valid options: ${Object.keys(known).join(', ') || 'none'}`
    throw new TidemarkError('USAGE', `${owner} has no option ${JSON.stringify(name)}; ${advice}`, { outcome: 'failed' })
  }
}

/** Checks a call whose only option is `signal`, and its arguments that must be strings. */
export function checkCall(options: object, call: string, names?: Readonly<Record<string, unknown>>): void {
  if (names !== undefined) checkNames(names)
  checkKnown<object>(options, SIGNAL_ONLY, call)
}

/** Throws `USAGE` when `value` is none of `choices`, and suggests the nearest one. */
export function checkChoice(value: unknown, choices: readonly string[], option: string): void {
  if (typeof value === 'string' && choices.includes(value)) return
  const nearest = typeof value === 'string' ? nearestName(value, choices) : undefined
  const hint = nearest === undefined ? `expected ${choices.join(' or ')}` : `did you mean ${nearest}?`
  throw new TidemarkError('USAGE', `${option} is ${JSON.stringify(value)}; ${hint}`)
}
