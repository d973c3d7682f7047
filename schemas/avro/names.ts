/** The names of records, enums and fixed types. */

export const NAMED_TYPES: ReadonlySet<unknown> = new Set(['record', 'error', 'enum', 'fixed'])

export function fullName(name: string, namespace: unknown): string {
  if (name.includes('.')) return name.replace(/^\./, '')
  return typeof namespace === 'string' && namespace !== '' ? `${namespace}.${name}` : name
}

export function shortName(name: string): string {
  return name.slice(name.lastIndexOf('.') + 1)
}

export function namespaceOf(name: string): string {
  return name.slice(0, Math.max(0, name.lastIndexOf('.')))
}

/** The codec spells a hyphen in a namespace as an underscore, and applications depend on that in the keys of union values. */
export function withoutHyphens(name: string): string {
  return name.replaceAll('-', '_')
}
