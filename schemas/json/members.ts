/** Finds the subschemas that apply to a property or an item. In doubt, a reader gets more of them and a writer fewer. */
import { compilePattern } from './patterns.ts'
import type { Subschema } from './subschema.ts'

/** A property name, an array index, or any undeclared property that matches `pattern` (if given) and none of `unmatched`. */
export type Member = string | number | { readonly pattern?: string; readonly unmatched: readonly string[] }

export function readerSchemas(reader: Subschema, member: Member): Subschema[] {
  const isEvaluated = (): boolean => reader.conjuncts().some((each) => declaredSchemas(each, member).length > 0)
  const unevaluated = reader.all(unevaluatedKeyword(member))
  return unevaluated.length > 0 && !isEvaluated() ? unevaluated : declaredSchemas(reader, member)
}

export function writerSchemas(matched: readonly Subschema[], member: Member): Subschema[] {
  return matched.flatMap((writer) => {
    if (isUncertain(writer, member)) return []
    const unevaluated = writer.all(unevaluatedKeyword(member))
    return unevaluated.length > 0 && !mayEvaluate(writer, member) ? unevaluated : declaredSchemas(writer, member)
  })
}

export function keysOf(subschemas: readonly Subschema[], keyword: string): string[] {
  return [...new Set(subschemas.flatMap((each) => [...each.named(keyword).keys()]))]
}

function unevaluatedKeyword(member: Member): string {
  return typeof member === 'number' ? 'unevaluatedItems' : 'unevaluatedProperties'
}

function declaredSchemas(subschema: Subschema, member: Member): Subschema[] {
  if (typeof member === 'number') return [subschema.named('prefixItems').get(String(member)) ?? subschema.all('items')].flat()
  const found = [...subschema.named('patternProperties')]
    .filter(([pattern]) => (typeof member === 'string' ? compilePattern(pattern).test(member) : pattern === member.pattern))
    .map(([, schema]) => schema)
    .concat(typeof member === 'string' ? (subschema.named('properties').get(member) ?? []) : [])
  return found.length > 0 ? found : subschema.all('additionalProperties')
}

/** Whether it is unknown if the member matches any of the subschema's patterns. */
function isUncertain(subschema: Subschema, member: Member): boolean {
  if (typeof member !== 'object') return false
  const patterns = keysOf([subschema], 'patternProperties')
  return !patterns.some((each) => each === member.pattern) && patterns.some((each) => !member.unmatched.includes(each))
}

/** Whether a keyword other than the writer's own `unevaluatedItems` or `unevaluatedProperties` may apply to the member. */
function mayEvaluate(writer: Subschema, member: Member): boolean {
  const conjuncts = writer.conjuncts()
  return conjuncts.some(
    (each) =>
      each.inPlace().some((next) => !conjuncts.includes(next)) ||
      each.children.has('contains') ||
      (each !== writer && each.children.has(unevaluatedKeyword(member))) ||
      isUncertain(each, member) ||
      declaredSchemas(each, member).length > 0,
  )
}
