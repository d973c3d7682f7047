/** The dead letters of a queue: their failure reasons, a search, and a list in which they can be selected. */
import { useEffect, useState } from 'preact/hooks'
import { base64Of } from '../api/base64.ts'
import {
  countDeadLetters,
  type DeadLetter,
  type DeadLetterChange,
  type DeadLetterCounts,
  type Found,
  type LetterFilter,
  listDeadLetters,
  searchDeadLetters,
} from '../api/dead-letters.ts'
import { isDenied } from '../api/failures.ts'
import type { QueueName } from '../api/queues.ts'
import { useLoaded } from '../api/use-loaded.ts'
import { KEY_COLUMN, VALUE_COLUMN } from '../parts/decoded.tsx'
import { TextField } from '../parts/field.tsx'
import { count, numberOf, plural, timeInSeconds } from '../parts/format.ts'
import { Problem } from '../parts/notices.tsx'
import { PagedTable } from '../parts/paged-table.tsx'
import { hrefOf, setQuery, useRoute } from '../parts/route.ts'
import { type Column, Table } from '../parts/table.tsx'
import { ChangeDialog, Outcome, type OutcomeProps } from './dead-letter-dialog.tsx'

/** Maximum number of failure reasons that get their own Redrive and Drop buttons. */
const REASONS_MAX = 20

const keyOf = ({ topic, partition, offset }: DeadLetter): string => `${topic} ${partition} ${offset}`

const timeOf = ({ record }: DeadLetter): number => numberOf(record?.timestampMs)

const columnsOf = ({ topic, group }: QueueName): readonly Column<DeadLetter>[] => [
  {
    title: 'Job',
    value: ({ originPartition, originOffset }) => `${originPartition}:${originOffset}`,
    cell: ({ originPartition: partition, originOffset: offset, ...letter }) => (
      <a
        href={hrefOf(['queues', topic, group], {
          tab: 'job',
          partition,
          offset,
          letter: `${letter.topic}:${letter.partition}:${letter.offset}`,
        })}
      >
        {partition}:{offset}
      </a>
    ),
  },
  { title: 'Reason', isWide: true, value: ({ reason }) => reason, cell: ({ reason }) => <span title={reason}>{reason || '–'}</span> },
  KEY_COLUMN,
  VALUE_COLUMN,
  { title: 'Attempts', isNumber: true, value: ({ attempts }) => numberOf(attempts) },
  { title: 'Redriven', isNumber: true, value: ({ redriven }) => numberOf(redriven) },
  { title: 'Dead-lettered', value: timeOf, cell: (letter) => timeInSeconds(timeOf(letter)) },
]

type Selected = ReadonlyMap<string, DeadLetter>
type Choice = Pick<DeadLetterChange, 'action' | 'filter' | 'letters'>

function checkboxColumn(selected: Selected, onSelected: (selected: Selected) => void): Column<DeadLetter> {
  const toggle = (letter: DeadLetter): void => {
    const next = new Map(selected)
    if (!next.delete(keyOf(letter))) next.set(keyOf(letter), letter)
    onSelected(next)
  }
  return {
    title: 'Select',
    value: () => undefined,
    cell: (letter) => (
      <label class="check">
        <input
          type="checkbox"
          aria-label={`Select job ${letter.originPartition}:${letter.originOffset}`}
          checked={selected.has(keyOf(letter))}
          onChange={() => toggle(letter)}
        />
      </label>
    ),
  }
}

export function DeadLetters({ name, canChange }: { readonly name: QueueName; readonly canChange: boolean }) {
  const { query } = useRoute()
  const [reason, key] = [query.get('reason') ?? '', query.get('key') ?? '']
  const { value: counts, error } = useLoaded((signal) => countDeadLetters(name, signal), [name])
  const [choice, setChoice] = useState<Choice>()
  const [outcome, setOutcome] = useState<OutcomeProps>()
  /** Counts the attempted changes. Each one restarts the list. */
  const [turn, setTurn] = useState(0)
  const [selected, setSelected] = useState<Selected>(new Map())
  const listKey = JSON.stringify([name, reason, key, turn])
  useEffect(() => setSelected(new Map()), [listKey])
  if (isDenied(error)) return <Problem error={error} />
  const filter = { ...(reason !== '' && { reasonContains: reason }), ...(key !== '' && { key: base64Of(new TextEncoder().encode(key)) }) }
  const isSearch = reason !== '' || key !== ''
  const columns = [...(canChange ? [checkboxColumn(selected, setSelected)] : []), ...columnsOf(name)]
  const onChoice = canChange ? setChoice : undefined
  const onEnd = (ended: OutcomeProps | undefined): void => {
    setOutcome(ended)
    setTurn((last) => last + 1)
  }
  return (
    <>
      <Problem error={error} />
      {outcome !== undefined && <Outcome {...outcome} />}
      {canChange && !isSearch && counts !== undefined && counts.count > 0 && <Reasons counts={counts} onChoice={setChoice} />}
      <div class="row" role="search">
        <TextField label="Reason contains" value={reason} onValue={(typed) => setQuery({ reason: typed })} />
        <TextField label="Key (exact match)" value={key} onValue={(typed) => setQuery({ key: typed })} />
      </div>
      {canChange && counts?.count !== 0 && (
        <div class="bar" role="group" aria-label="Selected letters">
          <span>{count(selected.size)} selected</span>
          <Actions isDisabled={selected.size === 0} onAction={(action) => setChoice({ action, letters: [...selected.values()] })} />
        </div>
      )}
      {isSearch ? (
        <Search key={listKey} name={name} filter={filter} columns={columns} onChoice={onChoice} />
      ) : (
        <PagedTable
          key={listKey}
          label="Dead letters"
          columns={columns}
          load={(cursor, signal) => listDeadLetters(name, cursor, signal)}
          keyOf={keyOf}
          empty="No dead letters."
        />
      )}
      {counts !== undefined && counts.count > 0 && (
        <p class="hint">{`${counts.isComplete ? '' : 'At least '}${plural(counts.count, 'dead letter')} in total.`}</p>
      )}
      {choice !== undefined && <ChangeDialog change={{ ...name, ...choice }} onClose={() => setChoice(undefined)} onEnd={onEnd} />}
    </>
  )
}

interface ActionsProps {
  readonly onAction: (action: Choice['action']) => void
  /** Follows the verb on each button. */
  readonly scope?: string
  readonly isDisabled?: boolean
}

function Actions({ onAction, scope = '', isDisabled }: ActionsProps) {
  return (
    <>
      <button type="button" class="small" disabled={isDisabled} onClick={() => onAction('redrive')}>
        Redrive {scope} …
      </button>
      <button type="button" class="small" disabled={isDisabled} onClick={() => onAction('drop')}>
        Drop {scope} …
      </button>
    </>
  )
}

function Reasons({ counts, onChoice }: { readonly counts: DeadLetterCounts; readonly onChoice: (choice: Choice) => void }) {
  const { reasons, isComplete } = counts
  const choices = [...(reasons.length > 1 ? [[undefined, counts.count] as const] : []), ...reasons.slice(0, REASONS_MAX)]
  return (
    <>
      <ul class="reasons" aria-label="Reasons">
        {choices.map(([reason, total]) => (
          <li key={JSON.stringify([reason])}>
            <b>{`${count(total)}${isComplete ? '' : '+'}`}</b>
            <span class="reason" title={reason}>
              {reason === undefined ? `all ${plural(reasons.length, 'reason')}` : reason || 'no reason'}
            </span>
            <Actions onAction={(action) => onChoice({ action, filter: reason === undefined ? {} : { reason } })} />
          </li>
        ))}
      </ul>
      {reasons.length > REASONS_MAX && (
        <p class="hint">{`These are the ${REASONS_MAX} most frequent of ${plural(reasons.length, 'reason')}. Search to find the others.`}</p>
      )}
    </>
  )
}

interface SearchProps {
  readonly name: QueueName
  readonly filter: LetterFilter
  readonly columns: readonly Column<DeadLetter>[]
  /** Undefined if the user may not change letters. */
  readonly onChoice: ((choice: Choice) => void) | undefined
}

/** Searches to the end, unless it is stopped. Give it a `key` that changes with the filter. */
function Search({ name, filter, columns, onChoice }: SearchProps) {
  const [stop, setStop] = useState(() => new AbortController())
  const [found, setFound] = useState<Found>()
  const [end, setEnd] = useState<'complete' | 'stopped' | Error>()
  useEffect(() => {
    const run = async (): Promise<void> => {
      for await (const soFar of searchDeadLetters(name, filter, stop.signal)) setFound(soFar)
    }
    setFound(undefined)
    setEnd(undefined)
    run().then(
      () => setEnd('complete'),
      (error: Error) => setEnd(stop.signal.aborted ? 'stopped' : error),
    )
    return () => stop.abort()
  }, [stop])
  const { rows = [], count: total = 0, next } = found ?? {}
  const matches = `${plural(total, 'matching letter')}${total > rows.length ? `, of which the first ${count(rows.length)} are listed` : ''}`
  const place = next === undefined ? '' : ` at offset ${count(next.offset)} of partition ${next.partition}`
  return (
    <>
      <Problem error={end instanceof Error ? end : undefined} />
      <div class="bar" role="group" aria-label="Matching letters">
        <span role="status">
          {end === undefined && `Searching${place}: ${matches} so far.`}
          {end === 'complete' && `Found ${matches}.`}
          {end !== undefined && end !== 'complete' && `Stopped${place}: ${matches}. The rest was not searched.`}
        </span>
        <button type="button" class="small" onClick={() => (end === undefined ? stop.abort() : setStop(new AbortController()))}>
          {end === undefined ? 'Stop' : 'Search again'}
        </button>
        {onChoice !== undefined && total > 0 && <Actions scope="all" onAction={(action) => onChoice({ action, filter })} />}
      </div>
      {rows.length > 0 && <Table label="Dead letters" columns={columns} rows={rows} keyOf={keyOf} empty="" />}
    </>
  )
}
