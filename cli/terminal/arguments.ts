/** Parses small parts of command lines. */
import { TidemarkError } from '../../protocol/errors.ts'
import { parseDuration, parseSize } from '../../protocol/units.ts'

/** Splits `key=value`. Throws `USAGE`. */
export function pairOf(text: string): [string, string] {
  const at = text.indexOf('=')
  if (at <= 0) throw new TidemarkError('USAGE', `${JSON.stringify(text)} is not of the form key=value`)
  return [text.slice(0, at), text.slice(at + 1)]
}

/** Throws `USAGE`, with `what` as the name of the number. */
export function wholeNumber(text: string, what: string): number {
  const number = Number(text)
  if (!/^\d+$/.test(text) || !Number.isSafeInteger(number))
    throw new TidemarkError('USAGE', `${what} is ${JSON.stringify(text)}, expected a whole number`)
  return number
}

/**
 * The milliseconds of a duration such as `30s`. Throws `USAGE` for a number without a unit, because few who type 3 mean milliseconds.
 * `what` names the duration in the message.
 */
export function durationOf(text: string, what: string): number {
  if (Number(text) > 0) throw new TidemarkError('USAGE', `${what} is ${text}, without a unit: ${text}s or ${text}ms?`)
  return asUsage(() => parseDuration(text, what))
}

/** The bytes of a size such as `1MiB`. Throws `USAGE`, with `what` as the name of the size. */
export function sizeOf(text: string, what: string): number {
  return asUsage(() => parseSize(text, what))
}

/**
 * Turns errors of `parse` into `USAGE`. A wrong setting of a node needs other help than a wrong option of a command. `where` is put before
 * the message.
 */
export function asUsage<T>(parse: () => T, where = ''): T {
  try {
    return parse()
  } catch (error) {
    throw new TidemarkError('USAGE', `${where}${(error as Error).message}`, { cause: error })
  }
}

/** Collects the values of an option that may be repeated. */
export function collect(value: string, values: readonly string[] = []): readonly string[] {
  return [...values, value]
}

/** Throws `USAGE` for a header that is given twice, because a record has each header once. */
export function headersOf(given: readonly string[]): Readonly<Record<string, string>> {
  const pairs = given.map(pairOf)
  const twice = pairs.find(([name], at) => pairs.findIndex((other) => other[0] === name) < at)
  if (twice !== undefined) throw new TidemarkError('USAGE', `header ${twice[0]} is given twice`)
  return Object.fromEntries(pairs)
}

/** Quotes a text, so that a shell takes it as one word. */
export function quoted(text: string): string {
  return /^[\w./:=@,-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`
}

export function plural(count: number, one: string, many = `${one}s`): string {
  return `${count} ${count === 1 ? one : many}`
}

/** What `--acks`, `--compression` and `--durability` take. */
export const ACKS: readonly string[] = ['all', 'leader', 'none']
export const COMPRESSIONS: readonly string[] = ['none', 'gzip', 'zstd', 'lz4', 'snappy']
export const DURABILITIES: readonly string[] = ['fsync', 'replicated', 'none']
