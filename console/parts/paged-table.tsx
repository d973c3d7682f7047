/** A table that loads one page at a time. Give it a `key` that changes when `load` selects other rows. */
import { useLayoutEffect, useState } from 'preact/hooks'
import { useLoaded } from '../api/use-loaded.ts'
import { count } from './format.ts'
import { Loading, Problem } from './notices.tsx'
import { Table, type TableProps } from './table.tsx'

interface PagedProps<Row> extends Omit<TableProps<Row>, 'rows'> {
  /** `cursor` is empty for the first page, and `next` is empty on the last one. */
  readonly load: (cursor: string, signal: AbortSignal) => Promise<{ readonly rows: readonly Row[]; readonly next: string }>
}

export function PagedTable<Row>({ load, empty, ...table }: PagedProps<Row>) {
  /** The cursors of the pages after the first, up to the current one. */
  const [cursors, setCursors] = useState<readonly string[]>(history.state?.[table.label] ?? [])
  // The history entry keeps the page for Back and Reload. A table that is replaced within the entry starts at its first page.
  useLayoutEffect(() => {
    const { hash } = location
    const keep = (kept: readonly string[]): void => history.replaceState({ ...history.state, [table.label]: kept }, '')
    keep(cursors)
    return () => {
      if (location.hash === hash) keep([])
    }
  }, [cursors])
  const cursor = cursors.at(-1) ?? ''
  const { value, error } = useLoaded(async (signal) => ({ ...(await load(cursor, signal)), cursor }), [cursor])
  const page = value?.cursor === cursor ? value : undefined
  const next = page?.next ?? ''
  const noRows = next !== '' ? 'Nothing found yet. Next continues the search.' : cursor !== '' ? 'End of the list.' : empty
  return (
    <>
      <Problem error={error} />
      {(cursor !== '' || next !== '') && (
        <nav class="bar" aria-label={`Pages of ${table.label.toLowerCase()}`}>
          <button type="button" disabled={cursor === ''} onClick={() => setCursors(cursors.slice(0, -1))}>
            Previous
          </button>
          <span class="faint">Page {count(cursors.length + 1)}</span>
          <button type="button" disabled={next === ''} onClick={() => setCursors([...cursors, next])}>
            Next
          </button>
        </nav>
      )}
      {page === undefined ? error === undefined && <Loading /> : <Table {...table} rows={page.rows} empty={noRows} />}
    </>
  )
}
