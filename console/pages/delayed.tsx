/** The delayed records of a topic: counts, a paginated list, and cancellation. */
import { useState } from 'preact/hooks'
import type { CancelDelayedRecordsRequest, DelayedRecordFilter, PendingRecord } from '../../protocol/gen/tidemark/v1/schedules.ts'
import { base64Of } from '../api/base64.ts'
import { call, CallError, type Json } from '../api/call.ts'
import { type WithContent, withContent } from '../api/decoding.ts'
import { usePermissions } from '../api/session.ts'
import { useLoaded } from '../api/use-loaded.ts'
import { KEY_COLUMN, VALUE_COLUMN } from '../parts/decoded.tsx'
import { Dialog } from '../parts/dialog.tsx'
import { TextField } from '../parts/field.tsx'
import { count, numberOf, plural, time } from '../parts/format.ts'
import { Figure, Loading, Problem } from '../parts/notices.tsx'
import { PagedTable } from '../parts/paged-table.tsx'
import { type Route, setQuery } from '../parts/route.ts'
import type { Column } from '../parts/table.tsx'

type Pending = WithContent<Json<PendingRecord>>
type Filter = Json<DelayedRecordFilter>
type Selection = Partial<Pick<Json<CancelDelayedRecordsRequest>, 'ids' | 'filter' | 'all'>>

const PAGE_RECORDS = 50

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
  const totals = counts.value?.topics[0]
  if (totals === undefined) return counts.error === undefined ? <Loading /> : <Problem error={counts.error} />
  const filter = filterOf(route.query)
  const isFiltered = Object.keys(filter).length > 0
  const onCancel = canChange('delete', 'topic') ? setSelection : undefined
  const onDone = (text: string): void => {
    setOutcome({ text, turn: (outcome?.turn ?? 0) + 1 })
    counts.reload()
  }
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
      <div class="row">
        <TextField label="Key (exact match)" value={route.query.get('key') ?? ''} onValue={(key) => setQuery({ key })} />
        <TimeField label="Due from (local time)" name="dueFrom" route={route} />
        <TimeField label="Due before (local time)" name="dueBefore" route={route} />
        {onCancel !== undefined && (
          <div class="field">
            <button type="button" onClick={() => onCancel(isFiltered ? { filter } : { all: true })}>
              {isFiltered ? 'Cancel matching …' : 'Cancel all …'}
            </button>
          </div>
        )}
      </div>
      {allows('read', 'topic') ? (
        <Records key={JSON.stringify([topic, filter, outcome?.turn])} topic={topic} filter={filter} onCancel={onCancel} />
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
  return /^\d{4}-\d\d-\d\dT\d\d:\d\d$/.test(text) && !Number.isNaN(Date.parse(text)) ? text : ''
}

function filterOf(query: URLSearchParams): Filter {
  const [key, from, before] = [query.get('key') ?? '', timeIn(query, 'dueFrom'), timeIn(query, 'dueBefore')]
  return {
    ...(key !== '' && { key: base64Of(new TextEncoder().encode(key)) }),
    ...(from !== '' && { dueFromMs: Math.max(0, Date.parse(from)) }),
    ...(before !== '' && { dueBeforeMs: Math.max(0, Date.parse(before)) }),
  }
}

/**
 * A date and time input whose value is stored in the URL. It updates the URL only on blur and Enter, because rendering the input again
 * while a date is half typed would clear it.
 */
function TimeField({ label, name, route }: { readonly label: string; readonly name: string; readonly route: Route }) {
  const value = timeIn(route.query, name)
  return (
    <label class="field">
      <span>{label}</span>
      <input
        key={value}
        type="datetime-local"
        max="9999-12-31T23:59"
        defaultValue={value}
        onBlur={({ currentTarget }) => setQuery({ [name]: currentTarget.value })}
        onKeyDown={({ key, currentTarget }) => key === 'Enter' && currentTarget.blur()}
      />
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
}

/**
 * Cancels the selected delayed records, or only counts them if `dryRun` is set. Repeats the request until the node returns no cursor for a
 * further page.
 */
async function cancelAll(topic: string, selection: Selection, dryRun: boolean, signal?: AbortSignal): Promise<Cancellation> {
  const total = { cancelled: 0, delivering: 0, lowerBound: false }
  let cursor = ''
  do {
    const step = await call('Schedules', 'cancelDelayedRecords', { topic, ...selection, dryRun, cursor }, { signal }).catch((error) => {
      const isPartial = !dryRun && total.cancelled > 0 && error instanceof CallError
      throw isPartial
        ? new CallError(error.code, `Stopped after ${plural(total.cancelled, 'record')}: ${error.message}`, 'indeterminate')
        : error
    })
    total.cancelled += numberOf(step.cancelled)
    total.delivering += numberOf(step.delivering)
    total.lowerBound ||= step.lowerBound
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
  const dryRun = useLoaded((signal) => cancelAll(topic, selection, true, signal), [topic, selection], 0)
  const cancel = async (): Promise<void> => {
    const { cancelled, delivering, lowerBound } = await cancelAll(topic, selection, false)
    const late = delivering > 0 ? ` ${plural(delivering, 'record')} could not be cancelled because delivery had begun.` : ''
    onDone(`Cancelled ${lowerBound ? 'at least ' : ''}${plural(cancelled, 'delayed record')}.${late}`)
  }
  const isOne = selection.ids !== undefined
  return (
    <Dialog
      title={`Cancel delayed records of ${topic}`}
      action={isOne ? 'Discard record' : 'Discard records'}
      onAction={cancel}
      onClose={onClose}
      isDangerous
      {...(!isOne && { confirmName: topic })}
    >
      <Problem error={dryRun.error} />
      <p>
        {dryRun.value === undefined ? 'The selected records' : plural(dryRun.value.cancelled, 'delayed record')} will be discarded and never
        delivered. This cannot be undone.
      </p>
    </Dialog>
  )
}
