/** Warns about values that are accepted although their contents are not stored, such as a `Map` or a promise that was not awaited. */
import { isDate } from 'node:util/types'
import { describeType, isObject, type Warner } from './arguments.ts'
import { codecKind } from './topic.ts'

const EMPTY_OBJECT = Buffer.from('{}')

/** Whether JSON would drop the contents of the value itself. */
export function isOpaque(value: unknown): boolean {
  const tag = isObject(value) && (value as { readonly [Symbol.toStringTag]?: unknown })[Symbol.toStringTag]
  return tag === 'Map' || tag === 'Set' || tag === 'Promise'
}

/** Checks a value for which `codec` has returned `encoded`. Custom codecs are not checked. */
export function warnIfLossy(warnings: Warner, topic: string, codec: unknown, value: unknown, encoded: unknown): void {
  if (!isObject(value)) return
  const kind = codecKind(codec)
  if (kind === 'string' && Array.isArray(value)) warn(warnings, topic, 'the string codec', value)
  // Searching the output is much cheaper than traversing the value.
  if (kind === 'json' && (!(encoded instanceof Buffer) || encoded.includes(EMPTY_OBJECT) || isOpaque(value)))
    warnIfLossyJson(warnings, topic, 'the json codec', value)
}

/** Visits the same values as `JSON.stringify`, which must have accepted `root`, so that it has no cycle. */
export function warnIfLossyJson(warnings: Warner, topic: string, encoder: string, root: unknown): void {
  const holders: Readonly<Record<string, unknown>>[] = [{ '': root }]
  for (const holder of holders)
    for (const name of Array.isArray(holder) ? holder.keys() : Object.keys(holder)) {
      const given = holder[name]
      if (!isObject(given) || ArrayBuffer.isView(given)) continue
      const value: unknown = typeof given['toJSON'] === 'function' ? !isDate(given) && given['toJSON'](String(name)) : given
      if (isOpaque(value)) return warn(warnings, topic, encoder, value)
      if (isObject(value)) holders.push(value)
    }
}

function warn(warnings: Warner, topic: string, encoder: string, value: unknown): void {
  warnings.warn('TIDEMARK_LOSSY_VALUE', `topic ${topic}`, `${encoder} does not store the contents of ${describeType(value)}`)
}
