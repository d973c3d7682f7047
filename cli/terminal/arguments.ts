/** Parsers and helpers for command-line arguments. */
import { TidemarkError } from '../../protocol/errors.ts'
import { parseDuration, parseSize } from '../../protocol/text/units.ts'

/** Splits `key=value` at the first `=`. Throws `USAGE` if there is no `=` or no key. */
export function pairOf(text: string): [string, string] {
  const at = text.indexOf('=')
  if (at <= 0) throw new TidemarkError('USAGE', `${JSON.stringify(text)} is not of the form key=value`)
  return [text.slice(0, at), text.slice(at + 1)]
}

/** Parses a non-negative integer. Throws `USAGE` for any other text; `label` names the argument in that error. */
export function wholeNumber(text: string, label: string): number {
  const number = Number(text)
  if (!/^\d+$/.test(text) || !Number.isSafeInteger(number))
    throw new TidemarkError('USAGE', `${label} is ${JSON.stringify(text)}, expected a whole number`)
  return number
}

/**
 * Parses a duration such as `30s` to milliseconds. A number without a unit throws `USAGE`, because a user who types 3 rarely means
 * milliseconds. `label` names the argument in errors.
 */
export function durationOf(text: string, label: string): number {
  if (Number(text) > 0) throw new TidemarkError('USAGE', `${label} is ${text}, without a unit: ${text}s or ${text}ms?`)
  return asUsage(() => parseDuration(text, label))
}

/** Parses a size such as `1MiB` to bytes. Throws `USAGE` if it is invalid; `label` names the argument in that error. */
export function sizeOf(text: string, label: string): number {
  return asUsage(() => parseSize(text, label))
}

/**
 * Calls `parse` and rethrows any error as `USAGE`, with `prefix` before the message. The parsers are shared with node settings, so their
 * own error codes would print advice about settings instead of command-line usage.
 */
export function asUsage<T>(parse: () => T, prefix = ''): T {
  try {
    return parse()
  } catch (error) {
    throw new TidemarkError('USAGE', `${prefix}${(error as Error).message}`, { cause: error })
  }
}

/** Collects the values of an option that may be repeated. */
export function collect(value: string, values: readonly string[] = []): readonly string[] {
  return [...values, value]
}

/** Parses `name=value` arguments to a headers object. Throws `USAGE` if a name is given twice. */
export function headersOf(given: readonly string[]): Readonly<Record<string, string>> {
  const pairs = given.map(pairOf)
  const duplicate = pairs.find(([name], at) => pairs.findIndex((other) => other[0] === name) < at)
  if (duplicate !== undefined) throw new TidemarkError('USAGE', `header ${duplicate[0]} is given twice`)
  return Object.fromEntries(pairs)
}

/** Quotes `text` as a single shell word. */
export function quoted(text: string): string {
  return /^[\w./:=@,-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`
}

export function plural(count: number, one: string, many = `${one}s`): string {
  return `${count} ${count === 1 ? one : many}`
}

/** The allowed values of `--acks`, `--compression` and `--durability`. */
export const ACKS: readonly string[] = ['all', 'leader', 'none']
export const COMPRESSIONS: readonly string[] = ['none', 'gzip', 'zstd', 'lz4', 'snappy']
export const DURABILITIES: readonly string[] = ['fsync', 'replicated', 'none']
