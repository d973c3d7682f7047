/** The delayed records of a topic: counts, a paginated list, and cancellation. */
import type { ComponentChildren } from 'preact'
import { useState } from 'preact/hooks'
import type { CancelDelayedRecordsRequest, DelayedRecordFilter, PendingRecord } from '../../protocol/gen/tidemark/v1/schedules.ts'
import { base64Of } from '../api/base64.ts'
import { call, CallError, type Json } from '../api/call.ts'
import { type WithContent, withContent } from '../api/decoding.ts'
import { usePermissions } from '../api/session.ts'
import { useLoaded } from '../api/use-loaded.ts'
import { KEY_COLUMN, VALUE_COLUMN } from '../parts/decoded.tsx'
import { Input, TextField } from '../parts/field.tsx'
import { count, numberOf, plural, time } from '../parts/format.ts'
import { Figure, Loading, Problem } from '../parts/notices.tsx'
import { PagedTable } from '../parts/paged-table.tsx'
import { PreviewDialog } from '../parts/preview-dialog.tsx'
import { type Route, setQuery } from '../parts/route.ts'
import type { Column } from '../parts/table.tsx'

type Pending = WithContent<Json<PendingRecord>>
type Filter = Json<DelayedRecordFilter>
type Selection = Partial<Pick<Json<CancelDelayedRecordsRequest>, 'ids' | 'filter' | 'all' | 'bounds'>>

const PAGE_RECORDS = 50

/** The URL parameters that hold a time. */
const TIMES = ['dueFrom', 'dueBefore']

const COLUMNS: readonly Column<Pending>[] = [
  { title: 'Due', value: ({ dueMs }) => numberOf(dueMs), cell: ({ dueMs }) => time(dueMs) },
  KEY_COLUMN,
  VALUE_COLUMN,
  { title: 'Partition', isNumber: true, value: ({ partition }) => partition },
  { title: 'Id', value: ({ id }) => id, cell: ({ id }) => <code>{id}</code> },
]

export function Delayed({ topic, route }: { readonly topic: string; readonly route: Route }) {
  const { allows, canChange } = usePermissions({ topic })
  const counts = useLoaded((signal) => call('Schedules', 'countDelayedRecords', { topic }, { signal }), [topic])
  const [selection, setSelection] = useState<Selection>()
  const [outcome, setOutcome] = useState<{ readonly text: string; readonly turn: number }>()
  const [isHalfTyped, setHalfTyped] = useState(false)
  const totals = counts.value?.topics[0]
  if (totals === undefined) return counts.error === undefined ? <Loading /> : <Problem error={counts.error} />
  const filter = filterOf(route.query)
  const isFiltered = Object.keys(filter).length > 0
  const isIncomplete = isHalfTyped || TIMES.some((name) => timeIn(route.query, name) !== (route.query.get(name) ?? ''))
  const onCancel = canChange('delete', 'topic') ? setSelection : undefined
  const onDone = (text: string): void => setOutcome({ text, turn: (outcome?.turn ?? 0) + 1 })
  return (
    <>
      <Problem error={counts.error} />
      <dl class="figures">
        <Figure label="Waiting">{count(totals.waiting)}</Figure>
        <Figure label="Due, not yet delivered">{count(totals.due)}</Figure>
      </dl>
      {outcome !== undefined && (
        <p class="notice" role="status">
          {outcome.text}
        </p>
      )}
      <FilterFields route={route} isIncomplete={isIncomplete} onHalfTyped={setHalfTyped}>
        {onCancel !== undefined && (
          <div class="field">
            <button type="button" disabled={isIncomplete} onClick={() => onCancel(isFiltered ? { filter } : { all: true })}>
              {isFiltered || isIncomplete ? 'Cancel matching …' : 'Cancel all …'}
            </button>
          </div>
        )}
      </FilterFields>
      {allows('read', 'topic') ? (
        !isIncomplete && <Records key={JSON.stringify([topic, filter, outcome?.turn])} topic={topic} filter={filter} onCancel={onCancel} />
      ) : (
        <div class="empty">Listing delayed records requires the read permission on the topic.</div>
      )}
      {selection !== undefined && (
        <CancelDialog topic={topic} selection={selection} onClose={() => setSelection(undefined)} onDone={onDone} />
      )}
    </>
  )
}

/**
 * Returns the time in the URL parameter `name`, which has the format of a `datetime-local` input. Returns an empty string if the value is
 * missing or invalid.
 */
function timeIn(query: URLSearchParams, name: string): string {
  const text = query.get(name) ?? ''
  return /^\d{4}-\d\d-\d\dT\d\d:\d\d$/.test(text) && new Date(`${text}Z`).toJSON()?.startsWith(text) ? text : ''
}

function filterOf(query: URLSearchParams): Filter {
  const [key, from, before] = [query.get('key') ?? '', timeIn(query, 'dueFrom'), timeIn(query, 'dueBefore')]
  return {
    ...(key !== '' && { key: base64Of(new TextEncoder().encode(key)) }),
    ...(from !== '' && { dueFromMs: Math.max(0, Date.parse(from)) }),
    ...(before !== '' && { dueBeforeMs: Math.max(0, Date.parse(before)) }),
  }
}

interface FilterProps {
  readonly route: Route
  readonly isIncomplete: boolean
  /** Reports whether a time is typed only in part. Its input then has an empty value, and fires no `input` event. */
  readonly onHalfTyped: (isHalfTyped: boolean) => void
  readonly children: ComponentChildren
}

function FilterFields({ route, isIncomplete, onHalfTyped, children }: FilterProps) {
  const [turn, setTurn] = useState(0)
  const check = ({ currentTarget }: { readonly currentTarget: HTMLElement }): void =>
    onHalfTyped([...currentTarget.querySelectorAll('input')].some(({ validity }) => validity.badInput))
  const clear = (): void => {
    setTurn(turn + 1)
    onHalfTyped(false)
    setQuery({ dueFrom: '', dueBefore: '' })
  }
  return (
    <>
      <div key={turn} class="row" role="search" onInput={check} onKeyUp={check} onFocusOut={check}>
        <TextField label="Key (exact match)" value={route.query.get('key') ?? ''} onValue={(key) => setQuery({ key })} />
        <TimeField label="Due from (local time)" name="dueFrom" route={route} />
        <TimeField label="Due before (local time)" name="dueBefore" route={route} />
        {children}
      </div>
      {isIncomplete && (
        <p class="notice" role="status">
          A due time is incomplete. Enter both its date and its time.{' '}
          <button type="button" class="small" onClick={clear}>
            Clear the times
          </button>
        </p>
      )}
    </>
  )
}

function TimeField({ label, name, route }: { readonly label: string; readonly name: string; readonly route: Route }) {
  return (
    <label class="field">
      <span>{label}</span>
      <Input type="datetime-local" value={timeIn(route.query, name)} onValue={(value) => setQuery({ [name]: value })} />
    </label>
  )
}

interface RecordsProps {
  readonly topic: string
  readonly filter: Filter
  /** Opens the dialog that cancels the selected records. Undefined if the user may not cancel records. */
  readonly onCancel: ((selection: Selection) => void) | undefined
}

function Records({ topic, filter, onCancel }: RecordsProps) {
  const load = async (cursor: string, signal: AbortSignal) => {
    const { records, nextCursor } = await call(
      'Schedules',
      'listDelayedRecords',
      { topic, filter, limit: PAGE_RECORDS, cursor },
      { signal },
    )
    return { rows: await withContent(topic, records, signal), next: nextCursor }
  }
  const change: Column<Pending> = {
    title: 'Actions',
    value: () => undefined,
    cell: ({ id }) => (
      <button type="button" class="small" onClick={() => onCancel?.({ ids: [id] })}>
        Cancel …
      </button>
    ),
  }
  return (
    <PagedTable
      label="Delayed records"
      columns={onCancel === undefined ? COLUMNS : [...COLUMNS, change]}
      load={load}
      keyOf={({ id }) => id}
      empty={Object.keys(filter).length === 0 ? 'This topic has no delayed records.' : 'No delayed records match.'}
    />
  )
}

interface Cancellation {
  cancelled: number
  delivering: number
  lowerBound: boolean
  /** After a dry run, these exclude the records that are sent later. */
  bounds: string | undefined
}

/**
 * Cancels the selected delayed records, or only counts them if `dryRun` is set. Repeats the request until the node returns no cursor for a
 * further page.
 */
async function cancelAll(topic: string, selection: Selection, dryRun: boolean, signal?: AbortSignal): Promise<Cancellation> {
  const total = { cancelled: 0, delivering: 0, lowerBound: false, bounds: selection.bounds }
  let cursor = ''
  do {
    const request = { topic, ...selection, bounds: total.bounds, dryRun, cursor }
    const step = await call('Schedules', 'cancelDelayedRecords', request, { signal }).catch((error) => {
      const isPartial = !dryRun && total.cancelled > 0 && error instanceof CallError
      throw isPartial
        ? new CallError(error.code, `Stopped after ${plural(total.cancelled, 'record')}: ${error.message}`, 'indeterminate')
        : error
    })
    total.cancelled += numberOf(step.cancelled)
    total.delivering += numberOf(step.delivering)
    total.lowerBound ||= step.lowerBound
    if (dryRun) total.bounds = step.bounds
    cursor = step.nextCursor
  } while (cursor !== '')
  return total
}

interface CancelProps {
  readonly topic: string
  readonly selection: Selection
  readonly onClose: () => void
  readonly onDone: (outcome: string) => void
}

function CancelDialog({ topic, selection, onClose, onDone }: CancelProps) {
  const isOne = selection.ids !== undefined
  const cancel = async ({ bounds }: Cancellation): Promise<void> => {
    const { cancelled, delivering, lowerBound } = await cancelAll(topic, { ...selection, bounds }, false)
    const late = delivering > 0 ? ` ${plural(delivering, 'record')} could not be cancelled because delivery had begun.` : ''
    onDone(`Cancelled ${lowerBound ? 'at least ' : ''}${plural(cancelled, 'delayed record')}.${late}`)
  }
  const present = ({ cancelled, bounds }: Cancellation) =>
    bounds === undefined && !isOne
      ? { effect: <p>Until every node is upgraded, records can be cancelled only one at a time.</p>, isDisabled: true }
      : {
          effect: <p>{plural(cancelled, 'delayed record')} will be discarded and never delivered. This cannot be undone.</p>,
          isDisabled: cancelled === 0,
        }
  return (
    <PreviewDialog
      title={`Cancel delayed records of ${topic}`}
      action={isOne ? 'Discard record' : 'Discard records'}
      preview={(signal) => cancelAll(topic, selection, true, signal)}
      keys={[topic, selection]}
      present={present}
      onAction={cancel}
      onClose={onClose}
      isDangerous
      {...(!isOne && { confirmName: topic })}
    />
  )
}
