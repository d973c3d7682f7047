/** Builds the sources of JSON Schemas for tests. */
import type { SchemaSource } from '../../../schemas/format.ts'

export const DRAFT_4 = 'http://json-schema.org/draft-04/schema#'
export const DRAFT_2019 = 'https://json-schema.org/draft/2019-09/schema'
export const DRAFT_2020 = 'https://json-schema.org/draft/2020-12/schema'

/** A string is the text of the schema. */
export function source(schema: unknown, references: Readonly<Record<string, unknown>> = {}): SchemaSource {
  const dependencies = Object.entries(references).map(([name, each]) => ({ name, text: JSON.stringify(each) }))
  return { type: 'JSON', text: typeof schema === 'string' ? schema : JSON.stringify(schema), dependencies }
}
