/**
 * A table that can be sorted by each column. A long table is virtualized: only the visible rows are in the DOM, so 10,000 rows scroll
 * smoothly.
 */
import type { ComponentChildren } from 'preact'
import { useMemo, useRef, useState } from 'preact/hooks'

export interface Column<Row> {
  readonly title: string
  /** The sort key, which is also displayed if there is no `cell`. Undefined is displayed as a dash. */
  readonly value: (row: Row) => string | number | undefined
  readonly cell?: (row: Row) => ComponentChildren
  /** Right-aligns the column. */
  readonly isNumber?: boolean
  /** The column takes the remaining width. */
  readonly isWide?: boolean
  /** The content wraps, except in a virtualized table, which needs a fixed row height. */
  readonly isProse?: boolean
}

export interface TableProps<Row> {
  /** The accessible name, for screen readers. */
  readonly label: string
  readonly columns: readonly Column<Row>[]
  readonly rows: readonly Row[]
  readonly keyOf: (row: Row) => string | number
  /** Shown when there are no rows. */
  readonly empty: ComponentChildren
  /** The title of the initial sort column, prefixed with `-` for descending order. Defaults to the order of `rows`. */
  readonly sortedBy?: string
}

const ROW_PX = 37
/** Tables up to this many rows are not virtualized. */
const WHOLE_MAX = 150
const AROUND = 15
/** The scroll distance after which the rendered rows are updated. */
const STEP_PX = 8 * ROW_PX

export function Table<Row>({ label, columns, rows, keyOf, empty, sortedBy = '' }: TableProps<Row>) {
  const [order, setOrder] = useState(sortedBy)
  const [top, setTop] = useState(0)
  const box = useRef<HTMLDivElement>(null)
  const sorted = useMemo(() => sortRows(rows, columns, order), [rows, order])
  if (rows.length === 0) return <div class="empty">{empty}</div>
  const isLong = sorted.length > WHOLE_MAX
  const first = isLong ? Math.max(0, Math.min(Math.floor(top / ROW_PX), sorted.length) - AROUND) : 0
  const inSight = isLong ? Math.ceil((box.current?.clientHeight ?? 800) / ROW_PX) + 2 * AROUND : sorted.length
  const shown = sorted.slice(first, first + inSight)
  const below = sorted.length - first - shown.length
  return (
    <div
      class={isLong ? 'table long' : 'table'}
      ref={box}
      tabIndex={0}
      role="region"
      aria-label={label}
      onScroll={isLong ? ({ currentTarget }) => setTop(Math.floor(currentTarget.scrollTop / STEP_PX) * STEP_PX) : undefined}
    >
      <table aria-rowcount={sorted.length + 1}>
        <thead>
          <tr>
            {columns.map((column) => (
              <Heading key={column.title} column={column} order={order} onOrder={setOrder} />
            ))}
          </tr>
        </thead>
        <tbody>
          <Gap rows={first} columns={columns.length} />
          {shown.map((row, at) => (
            <tr key={keyOf(row)} aria-rowindex={first + at + 2}>
              {columns.map((column) => (
                <td key={column.title} class={classOf(column)} title={tooltipOf(column.value(row))}>
                  {column.cell === undefined ? (column.value(row) ?? '–') : column.cell(row)}
                </td>
              ))}
            </tr>
          ))}
          <Gap rows={below} columns={columns.length} />
        </tbody>
      </table>
    </div>
  )
}

interface HeadingProps<Row> {
  readonly column: Column<Row>
  readonly order: string
  readonly onOrder: (order: string) => void
}

function Heading<Row>({ column, order, onOrder }: HeadingProps<Row>) {
  const { title } = column
  const direction = order === title ? 'ascending' : order === `-${title}` ? 'descending' : undefined
  // Numeric columns sort in descending order first.
  const next = direction === undefined ? (column.isNumber ? `-${title}` : title) : direction === 'ascending' ? `-${title}` : title
  return (
    <th class={classOf(column)} aria-sort={direction} scope="col">
      <button type="button" onClick={() => onOrder(next)}>
        {title}
        <span aria-hidden="true">{direction === 'ascending' ? ' ↑' : direction === 'descending' ? ' ↓' : ''}</span>
      </button>
    </th>
  )
}

/** A spacer with the height of the rows that are not rendered. */
function Gap({ rows, columns }: { readonly rows: number; readonly columns: number }) {
  if (rows <= 0) return null
  return (
    <tr aria-hidden="true" class="gap">
      <td colSpan={columns} style={{ height: `${rows * ROW_PX}px` }} />
    </tr>
  )
}

/** A long text may be cut off. */
function tooltipOf(value: string | number | undefined): string | undefined {
  return typeof value === 'string' && value.length > 16 ? value : undefined
}

function classOf<Row>({ isNumber, isWide, isProse }: Column<Row>): string | undefined {
  return isNumber ? 'number' : isWide ? 'wide' : isProse ? 'prose' : undefined
}

const words = new Intl.Collator('en', { numeric: true })

function sortRows<Row>(rows: readonly Row[], columns: readonly Column<Row>[], order: string): readonly Row[] {
  const isDown = order.startsWith('-')
  const column = columns.find(({ title }) => title === (isDown ? order.slice(1) : order))
  if (column === undefined) return rows
  const sign = isDown ? -1 : 1
  return rows.toSorted((a, b) => sign * compare(column.value(a), column.value(b)))
}

function compare(a: string | number | undefined, b: string | number | undefined): number {
  if (typeof a === 'number' && typeof b === 'number') return a - b
  return words.compare(String(a ?? ''), String(b ?? ''))
}
