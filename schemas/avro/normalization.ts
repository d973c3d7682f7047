/** Gives equivalent Avro schemas one spelling. Unlike Avro's canonical form, it keeps defaults, logical types and all other attributes. */
import type { JsonObject } from '../exact-json.ts'
import { fullName, NAMED_TYPES, namespaceOf, shortName } from './names.ts'

/** The schema must be valid. Names become relative to the enclosing namespace wherever possible. */
export function normalize(schema: unknown, enclosing = ''): unknown {
  if (typeof schema === 'string') return relativeName(schema, enclosing)
  if (Array.isArray(schema)) return schema.map((branch) => normalize(branch, enclosing))
  const definition = schema as JsonObject
  const { type } = definition
  if (type === 'array') return { ...definition, items: normalize(definition.items, enclosing) }
  if (type === 'map') return { ...definition, values: normalize(definition.values, enclosing) }
  if (NAMED_TYPES.has(type)) return normalizeNamed(definition, enclosing)
  return Object.keys(definition).length === 1 ? normalize(type, enclosing) : { ...definition, type: normalize(type, enclosing) }
}

function normalizeNamed(definition: JsonObject, enclosing: string): JsonObject {
  const name = fullName(definition.name as string, definition.namespace ?? enclosing)
  const namespace = namespaceOf(name)
  const named = {
    ...definition,
    name: shortName(name),
    namespace: namespace === enclosing ? undefined : namespace,
    aliases: sortedAliases(definition, namespace),
  }
  if (definition.type === 'enum' || definition.type === 'fixed') return named
  const fields = (definition.fields as JsonObject[]).map((field) => ({
    ...field,
    type: normalize(field.type, namespace),
    order: field.order === 'ascending' ? undefined : field.order,
    aliases: sortedAliases(field, ''),
  }))
  return { ...named, fields }
}

function sortedAliases({ aliases = [] }: JsonObject, namespace: string): string[] | undefined {
  const names = new Set((aliases as string[]).map((alias) => relativeName(alias, namespace)))
  return names.size === 0 ? undefined : [...names].sort()
}

function relativeName(name: string, namespace: string): string {
  return namespaceOf(name) === namespace ? shortName(name) : name
}
