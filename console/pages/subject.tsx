/** One subject of the schema registry: a version with its references, or its differences from another version. */
import { useMemo, useRef } from 'preact/hooks'
import type { SchemaReference, SubjectVersion } from '../../schemas/registry-api.ts'
import { isDenied } from '../api/failures.ts'
import { listVersions, readLevel, readVersion } from '../api/schemas.ts'
import { useLoaded } from '../api/use-loaded.ts'
import { piecesOf } from '../parts/content.ts'
import { Copy } from '../parts/copy.tsx'
import { Diff } from '../parts/diff.tsx'
import { Choice } from '../parts/field.tsx'
import { count, SCHEMA_FORMATS } from '../parts/format.ts'
import { JsonBlock } from '../parts/highlight.tsx'
import { indentJson } from '../parts/json.ts'
import { Figure, Head, Loading, Problem } from '../parts/notices.tsx'
import { hrefOf, type Route, setQuery } from '../parts/route.ts'
import { type Column, Table } from '../parts/table.tsx'
import { CompatibilityButton } from './compatibility-dialog.tsx'
import { SchemaButton } from './schema-dialog.tsx'

const REFERENCE_COLUMNS: readonly Column<SchemaReference>[] = [
  { title: 'Name', value: ({ name }) => name },
  {
    title: 'Subject',
    isWide: true,
    value: ({ subject }) => subject,
    cell: ({ subject, version }) => <a href={hrefOf(['schemas', subject], { version })}>{subject}</a>,
  },
  { title: 'Version', isNumber: true, value: ({ version }) => version },
]

export function SubjectPage({ subject, route }: { readonly subject: string; readonly route: Route }) {
  const { value, error } = useLoaded((signal) => listVersions(subject, signal), [subject])
  if (value !== undefined) return <Versions subject={subject} versions={value} route={route} listError={error} />
  return (
    <>
      <Head title={subject} />
      {error === undefined ? <Loading /> : <Problem error={error} />}
    </>
  )
}

interface VersionsProps {
  readonly subject: string
  readonly versions: readonly number[]
  readonly route: Route
  readonly listError: Error | undefined
}

function Versions({ subject, versions, route: { query }, listError }: VersionsProps) {
  const [version, compared] = [query.get('version') ?? String(versions.at(-1)), query.get('compare') ?? '']
  const level = useLoaded((signal) => readLevel(subject, signal), [subject])
  const { value, error } = useLoaded((signal) => readVersion(subject, version, signal), [subject, version], 0)
  // Keep the last version while the next one loads, so that another user's registration does not close the dialog.
  const base = useRef<SubjectVersion>(undefined)
  base.current = useMemo(() => value && { ...value, schema: textOf(value) }, [value]) ?? base.current
  const options = Object.fromEntries(versions.map((one) => [one, String(one)]))
  return (
    <>
      <Head title={subject}>
        <CompatibilityButton subject={subject} current={level.value} />
        {base.current !== undefined && <SchemaButton base={base.current} />}
      </Head>
      <Problem error={listError ?? error ?? (isDenied(level.error) ? undefined : level.error)} />
      <dl class="figures">
        <Figure label="Versions">{count(versions.length)}</Figure>
        <Figure label="Compatibility">{level.value ?? (isDenied(level.error) ? 'requires describe-configs' : '–')}</Figure>
        <Figure label="Format">{value === undefined ? '–' : SCHEMA_FORMATS[value.schemaType ?? 'AVRO']}</Figure>
        <Figure label="Schema id">{value?.id ?? '–'}</Figure>
      </dl>
      <div class="bar">
        <Choice label="Version" value={version} onValue={(one) => setQuery({ version: one })} options={options} />
        <Choice
          label="Compare with"
          value={compared}
          onValue={(compare) => setQuery({ version, compare })}
          options={{ ...options, '': 'none' }}
        />
      </div>
      {value === undefined && error === undefined && <Loading />}
      {value !== undefined && (compared === '' ? <Schema schema={value} /> : <Comparison schema={value} version={compared} />)}
    </>
  )
}

function Schema({ schema }: { readonly schema: SubjectVersion }) {
  const pieces = useMemo(() => piecesOf(textOf(schema)), [schema])
  return (
    <>
      <pre tabIndex={0} aria-label="Schema">
        {pieces.map((piece, at) =>
          schema.schemaType === 'PROTOBUF' ? <div key={at}>{piece}</div> : <JsonBlock key={at} text={piece} isFirst={at === 0} />,
        )}
      </pre>
      <p>
        <Copy text={schema.schema} title="Copy schema" />
      </p>
      {schema.references !== undefined && (
        <>
          <h2>References</h2>
          <Table label="References" columns={REFERENCE_COLUMNS} rows={schema.references} keyOf={({ name }) => name} empty="" />
        </>
      )}
    </>
  )
}

function Comparison({ schema, version }: { readonly schema: SubjectVersion; readonly version: string }) {
  const { value, error } = useLoaded((signal) => readVersion(schema.subject, version, signal), [schema.subject, version], 0)
  if (value === undefined) return error === undefined ? <Loading /> : <Problem error={error} />
  const [older, newer] = value.version < schema.version ? [value, schema] : [schema, value]
  return (
    <>
      <h2>
        Changes from version {older.version} to {newer.version}
      </h2>
      <Diff before={comparedText(older)} after={comparedText(newer)} />
    </>
  )
}

function textOf({ schema, schemaType }: SubjectVersion): string {
  return schemaType === 'PROTOBUF' ? schema : indentJson(schema, Number.POSITIVE_INFINITY)
}

/** Includes the references, because two versions can differ only in them. */
function comparedText(schema: SubjectVersion): string {
  const references = (schema.references ?? []).map(({ name, subject, version }) => `reference ${name}: ${subject}, version ${version}\n`)
  return `${references.join('')}${textOf(schema).trimEnd()}\n`
}
