/** The subjects of the schema registry. Only their names are loaded, and rarely, because there can be 100,000. */
import { useMemo } from 'preact/hooks'
import { listSubjects } from '../api/schemas.ts'
import { useLoaded } from '../api/use-loaded.ts'
import { Filter, matches } from '../parts/filter.tsx'
import { plural } from '../parts/format.ts'
import { Head, Loading, Problem } from '../parts/notices.tsx'
import { hrefOf, type Route } from '../parts/route.ts'
import { type Column, Table } from '../parts/table.tsx'
import { SchemaButton } from './schema-dialog.tsx'

const POLL_MS = 60_000

const COLUMNS: readonly Column<string>[] = [
  { title: 'Subject', isWide: true, value: (subject) => subject, cell: (subject) => <a href={hrefOf(['schemas', subject])}>{subject}</a> },
]

export function SchemasPage({ route }: { readonly route: Route }) {
  const { value, error, reload } = useLoaded(listSubjects, [], POLL_MS)
  const searchText = route.query.get('q') ?? ''
  const rows = useMemo(() => value?.filter((subject) => matches(subject, searchText)), [value, searchText])
  return (
    <>
      <Head title="Schemas">
        {rows !== undefined && <span class="faint">{plural(rows.length, 'subject')}</span>}
        <Filter label="Find a subject" value={searchText} />
        <button type="button" onClick={reload}>
          Refresh
        </button>
        <SchemaButton />
      </Head>
      <Problem error={error} />
      {rows === undefined ? (
        error === undefined && <Loading />
      ) : (
        <Table
          label="Subjects"
          columns={COLUMNS}
          rows={rows}
          keyOf={(subject) => subject}
          empty={searchText === '' ? 'No subjects in the built-in registry yet.' : `No subject matches “${searchText}”.`}
        />
      )}
    </>
  )
}
