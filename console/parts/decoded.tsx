/** Shows the schema of a key or a value. */
import type { WithContent } from '../api/decoding.ts'
import { type Content, isDecoded, type SchemaNote } from '../api/records.ts'
import { shortOf } from './content.ts'
import { SCHEMA_FORMATS } from './format.ts'
import type { Column } from './table.tsx'

function textOf({ id, guid, type, message, error }: SchemaNote): string {
  return type === undefined
    ? `Not decoded with schema ${id ?? guid}: ${error?.message}`
    : `${SCHEMA_FORMATS[type]}, schema ${id ?? guid}${message ? `, ${message}` : ''}`
}

export function SchemaHint({ content: { schema } }: { readonly content: Content }) {
  return schema === undefined ? null : <span class="faint"> {textOf(schema)}</span>
}

function Cell({ content }: { readonly content: Content }) {
  const { kind, schema } = content
  return (
    <code title={schema && textOf(schema)}>
      {isDecoded(content) && <span class="faint">#{schema?.id ?? `${schema?.guid?.slice(0, 8)}…`} </span>}
      {kind === 'none' ? <span class="faint">null</span> : shortOf(content)}
    </code>
  )
}

export const KEY_COLUMN: Column<WithContent<object>> = {
  title: 'Key',
  value: ({ key }) => shortOf(key),
  cell: ({ key }) => (
    <span class="cut">
      <Cell content={key} />
    </span>
  ),
}

export const VALUE_COLUMN: Column<WithContent<object>> = {
  title: 'Value',
  isWide: true,
  value: ({ value }) => shortOf(value),
  cell: ({ value }) => <Cell content={value} />,
}
