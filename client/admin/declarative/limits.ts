/** The numbers of resources that a cluster can store. A larger section is refused before it is read, which bounds the memory for a plan. */
import type { Field } from './field.ts'

/** The controller's limits. ACLs and quotas share theirs with credentials and tokens, and that of topics is a small cluster's for partitions. */
export const SECTION_LIMITS = { topics: 100_000, acls: 200_000, quotas: 200_000, webhooks: 10_000, routes: 1000 } as const

type Section = keyof typeof SECTION_LIMITS

/** Returns the section, or an empty one if it has too many entries. */
export function limitedSection(root: Field, name: Section): Field {
  const section = root.get(name)
  const { value } = section
  const count = Array.isArray(value) ? value.length : typeof value === 'object' && value !== null ? Object.keys(value).length : 0
  if (count <= SECTION_LIMITS[name]) return section
  section.fail(`the section has ${count} entries, but the limit is ${SECTION_LIMITS[name]}`)
  return section.withValue(undefined)
}
