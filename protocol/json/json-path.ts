/**
 * Finds the values that a filter's path, such as `items.sku`, selects in a JSON document, whether parsed or not.
 *
 * - A dot separates two names or is part of one, so `log.level` selects both `{"log":{"level":1}}` and `{"log.level":1}`.
 * - In an array, a number selects one element and a final `length` the number of elements. Other names apply to each object in the array.
 * - If the path ends at an array, it selects the elements.
 *
 * No value is visited twice, so the time does not depend on the number of ways to split the path. `at` is a position in the path.
 */
import { childrenOf, isArrayAt, isObjectAt, scalarAt, skipSpace } from './json-check.ts'

/** The position after `name` if the path has it at `at`, otherwise undefined. The path ends at positions beyond its length. */
function after(path: string, at: number, name: string): number | undefined {
  const end = at + name.length
  return (end === path.length || path[end] === '.') && path.startsWith(name, at) ? end + 1 : undefined
}

/** What the path selects in an array: the element with an index, the length, or fields of the elements. */
function arrayStep(path: string, at: number): { readonly index: number; readonly next: number } | 'length' | 'fields' {
  const dot = path.indexOf('.', at)
  const name = path.slice(at, dot < 0 ? undefined : dot)
  if (/^(?:0|[1-9]\d*)$/.test(name)) return { index: Number(name), next: at + name.length + 1 }
  return name === 'length' && dot < 0 ? 'length' : 'fields'
}

/** Returns the selected values of a parsed document. */
export function valuesAt(json: unknown, path: string, at = 0, found: unknown[] = []): unknown[] {
  if (at > path.length) {
    if (Array.isArray(json)) for (const element of json) found.push(element)
    else found.push(json)
  } else if (Array.isArray(json)) {
    const step = arrayStep(path, at)
    if (step === 'length') found.push(json.length)
    else if (step !== 'fields') valuesAt(json[step.index], path, step.next, found)
    else for (const element of json) if (!Array.isArray(element)) valuesAt(element, path, at, found)
  } else if (typeof json === 'object' && json !== null) {
    if (!path.includes('.', at)) {
      const name = path.slice(at)
      return Object.hasOwn(json, name) ? valuesAt((json as Record<string, unknown>)[name], path, path.length + 1, found) : found
    }
    for (const name of Object.keys(json)) {
      const next = after(path, at, name)
      if (next !== undefined) valuesAt((json as Record<string, unknown>)[name], path, next, found)
    }
  }
  return found
}

/** Yields the source text of the selected scalars of valid JSON. As in a parsed document, the last of duplicate member names wins. */
export function* scalarsAt(bytes: Buffer, path: string, at = 0, start: number = skipSpace(bytes, 0)): Generator<string> {
  if (at > path.length) {
    for (const { valueStart } of isArrayAt(bytes, start) ? childrenOf(bytes, start) : [{ valueStart: start }])
      if (!isArrayAt(bytes, valueStart) && !isObjectAt(bytes, valueStart)) yield scalarAt(bytes, valueStart)
  } else if (isArrayAt(bytes, start)) {
    const step = arrayStep(path, at)
    let index = 0
    for (const { valueStart } of childrenOf(bytes, start)) {
      if (step === 'fields' && isObjectAt(bytes, valueStart)) yield* scalarsAt(bytes, path, at, valueStart)
      else if (typeof step === 'object' && step.index === index) yield* scalarsAt(bytes, path, step.next, valueStart)
      index++
    }
    if (step === 'length') yield String(index)
  } else {
    const starts = new Map<number, number>()
    for (const member of childrenOf(bytes, start)) {
      const next = after(path, at, JSON.parse(bytes.toString('utf8', member.start, member.nameEnd)) as string)
      if (next !== undefined) starts.set(next, member.valueStart)
    }
    for (const [next, valueStart] of starts) yield* scalarsAt(bytes, path, next, valueStart)
  }
}
