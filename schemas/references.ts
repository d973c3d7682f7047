/**
 * A schema can reach one name through several references, but a parser knows one definition of each name. It is the first that the schema
 * lists itself, or else the first in a depth-first search. Stored records depend on that choice.
 */
import type { SchemaSource } from './format.ts'
import type { SchemaReference } from './registry-api.ts'

/** A reference, with the contents of the version that it names. */
export interface ReferencedSchema extends SchemaReference {
  readonly text: string
  readonly references: readonly SchemaReference[]
}

export interface ReferenceConflict {
  readonly used: ReferencedSchema
  /** Whether `used` is a later version in the subject of the other definition. */
  readonly usesNewer: boolean
  readonly message: string
}

/** Compares two definitions of a name. A schema resolves their conflict by listing the later version among its `direct` references. */
export function referenceConflict(
  used: ReferencedSchema,
  other: ReferencedSchema,
  direct: readonly SchemaReference[],
): ReferenceConflict | undefined {
  if (used.text === other.text && JSON.stringify(used.references) === JSON.stringify(other.references)) return undefined
  const isSameSubject = used.subject === other.subject
  const usesNewer = isSameSubject && used.version > other.version
  if (usesNewer && direct.some(({ name }) => name === used.name)) return undefined
  const versions = [used, other].map(({ subject, version }) => `version ${version} of subject '${subject}'`).join(' and ')
  const advice = isSameSubject
    ? `to use version ${Math.max(used.version, other.version)} throughout, list it among the schema's own references`
    : 'reference one subject, or use different names'
  return { used, usesNewer, message: `'${used.name}' names both ${versions}, which differ; ${advice}` }
}

/** Whether a reader with this conflict uses an outdated or unrelated definition of a name that the writer defines differently. */
export function mayLoseFields({ used, usesNewer }: ReferenceConflict, writer: SchemaSource): boolean {
  if (usesNewer) return false
  const own = writer.dependencies.find(({ name }) => name === used.name)
  if (own !== undefined) return own.text !== used.text
  // An Avro writer can also define the type inline.
  return writer.type === 'AVRO' && writer.text !== used.text && writer.text.split(/[".]/).includes(used.name.replace(/.*\./, ''))
}
