/** Rejects unknown option names and values. Otherwise a misspelled option would silently fall back to its default. */
import { TidemarkError } from '../protocol/errors.ts'
import { nearestName } from '../protocol/nearest-name.ts'
import { checkSignal } from './arguments.ts'

/** The set of valid option names. The type ensures that it is complete. */
export type KnownOptions<Options> = Readonly<Record<keyof Options, true>>

const NO_HINTS = {}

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
  if (options === undefined || options === null)
    throw new TidemarkError('USAGE', `the options of ${owner} are ${String(options)}, expected an object`)
  if ('signal' in known) checkSignal(options, owner)
  for (const name of Object.keys(options)) {
    if (Object.hasOwn(known, name)) continue
    const nearest = nearestName(name, Object.keys(known))
    const hint = Object.hasOwn(hints, name) ? hints[name] : nearest && `did you mean ${nearest}?`
    throw new TidemarkError('USAGE', `${owner} has no option ${JSON.stringify(name)}${hint === undefined ? '' : `; ${hint}`}`)
  }
}

/** Throws `USAGE` when `value` is none of `choices`, and suggests the nearest one. */
export function checkChoice(value: unknown, choices: readonly string[], option: string): void {
  if (typeof value === 'string' && choices.includes(value)) return
  const nearest = typeof value === 'string' ? nearestName(value, choices) : undefined
  const hint = nearest === undefined ? `expected ${choices.join(' or ')}` : `did you mean ${nearest}?`
  throw new TidemarkError('USAGE', `${option} is ${JSON.stringify(value)}; ${hint}`)
}
