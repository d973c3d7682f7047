/** The dead letters of a queue, by failure reason, with dialogs to redrive and drop them. */
import { useState } from 'preact/hooks'
import type { SkipReason } from '../../protocol/jobs/dead-letters.ts'
import {
  type ChangeProgress,
  changeDeadLetters,
  countDeadLetters,
  type DeadLetter,
  type DeadLetterChange,
  listDeadLetters,
} from '../api/dead-letters.ts'
import { isDenied } from '../api/failures.ts'
import { useLoaded } from '../api/use-loaded.ts'
import { KEY_COLUMN, VALUE_COLUMN } from '../parts/decoded.tsx'
import { Dialog } from '../parts/dialog.tsx'
import { count, numberOf, plural, timeInSeconds } from '../parts/format.ts'
import { Problem } from '../parts/notices.tsx'
import { PagedTable } from '../parts/paged-table.tsx'
import { hrefOf } from '../parts/route.ts'
import type { Column } from '../parts/table.tsx'

/** Maximum number of failure reasons that get their own Redrive and Drop buttons. */
const REASONS_MAX = 20

export const SKIPPED: Readonly<Record<SkipReason, string>> = {
  exhausted: 'already redriven three times',
  superseded: 'the key has a newer value or was deleted',
  unverifiable: 'the topic is compacted and the original record is no longer in it',
  'no-key': 'the topic is compacted and the record has no key',
  'no-schema': 'the record does not have the schema that the topic requires',
  'too-large': 'larger than max.message.bytes, even compressed',
  'no-partition': 'the original partition does not exist',
  leased: 'leased by a worker or an older client',
}

const timeOf = ({ record }: DeadLetter): number => numberOf(record?.timestampMs)

const columnsOf = ({ topic, group }: DeadLettersProps['name']): readonly Column<DeadLetter>[] => [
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

interface Selection extends DeadLetterChange {
  readonly count: number
  /** True if counting was incomplete, so that there may be more dead letters than `count`. */
  readonly isLowerBound: boolean
}

interface DeadLettersProps {
  readonly name: { readonly topic: string; readonly group: string }
  readonly canChange: boolean
}

export function DeadLetters({ name, canChange }: DeadLettersProps) {
  const [turn, setTurn] = useState(0)
  const {
    value = { count: 0, reasons: [], isComplete: false },
    error,
    reload,
  } = useLoaded((signal) => countDeadLetters(name, signal), [name])
  const [selection, setSelection] = useState<Selection>()
  const [result, setResult] = useState<ChangeProgress>()
  const { reasons, isComplete } = value
  const choices = [...(reasons.length > 1 ? [[undefined, value.count] as const] : []), ...reasons.slice(0, REASONS_MAX)]
  const close = (): void => {
    setSelection(undefined)
    setTurn(turn + 1)
    reload()
  }
  return (
    <>
      <Problem error={error} />
      {result !== undefined && <Skipped progress={result} />}
      {canChange && value.count > 0 && (
        <ul class="reasons" aria-label="Reasons">
          {choices.map(([reason, total]) => {
            const select = (action: Selection['action']) => () =>
              setSelection({ ...name, action, reason, count: total, isLowerBound: !isComplete })
            return (
              <li key={JSON.stringify([reason])}>
                <b>{`${count(total)}${isComplete ? '' : '+'}`}</b>
                <span class="reason">{reason === undefined ? `all ${plural(reasons.length, 'reason')}` : reason || 'no reason'}</span>
                <button type="button" class="small" onClick={select('redrive')}>
                  Redrive …
                </button>
                <button type="button" class="small" onClick={select('drop')}>
                  Drop …
                </button>
              </li>
            )
          })}
        </ul>
      )}
      {!isDenied(error) && (
        <PagedTable
          key={turn}
          label="Dead letters"
          columns={columnsOf(name)}
          load={(cursor, signal) => listDeadLetters(name, cursor, signal)}
          keyOf={({ topic, partition, offset }) => `${topic} ${partition} ${offset}`}
          empty="No dead letters."
        />
      )}
      {value.count > 0 && <p class="hint">{`${isComplete ? '' : 'At least '}${plural(value.count, 'dead letter')} in total.`}</p>}
      {selection !== undefined && <ChangeDialog selection={selection} onClose={close} onDone={setResult} />}
    </>
  )
}

function Skipped({ progress }: { readonly progress: ChangeProgress }) {
  return (
    <>
      {[...progress.skipped].map(([reason, total]) => (
        <p key={reason} role="status">
          {plural(total, 'record')} skipped: {SKIPPED[reason as SkipReason] ?? reason}.
        </p>
      ))}
    </>
  )
}

interface ChangeProps {
  readonly selection: Selection
  readonly onClose: () => void
  readonly onDone: (result: ChangeProgress) => void
}

function ChangeDialog({ selection, onClose, onDone }: ChangeProps) {
  const { topic, group, action, reason } = selection
  const isRedrive = action === 'redrive'
  const [progress, setProgress] = useState<ChangeProgress>()
  const [allGroups, setAllGroups] = useState(false)
  const run = async (stop: AbortSignal): Promise<void> =>
    onDone(await changeDeadLetters({ topic, group, action, reason, ...(allGroups && { allGroups }) }, stop, setProgress))
  return (
    <Dialog
      title={isRedrive ? `Redrive to ${topic}` : 'Drop dead letters'}
      action={isRedrive ? 'Redrive' : 'Drop'}
      onAction={run}
      isStoppable
      onClose={onClose}
      isDangerous={!isRedrive}
      {...(!isRedrive && { confirmName: topic })}
    >
      <p>
        {selection.isLowerBound && 'At least '}
        {plural(selection.count, 'record')}
        {reason !== undefined && <> with the reason “{reason}”</>}{' '}
        {isRedrive
          ? `will be written to ${topic} again, for ${allGroups ? 'all of its groups' : `the group ${group}`}. Records that were redriven three times are skipped.`
          : 'will be dropped. This cannot be undone.'}
      </p>
      {isRedrive && (
        <label class="check">
          <input type="checkbox" checked={allGroups} disabled={progress !== undefined} onChange={() => setAllGroups(!allGroups)} /> Also
          deliver them to the other queues, groups, webhooks and routes
        </label>
      )}
      {progress !== undefined && (
        <>
          <p role="status">
            {count(progress.count)} of {count(selection.count)} {isRedrive ? 'redriven' : 'dropped'}. If you stop, the remaining letters
            stay.
          </p>
          <Skipped progress={progress} />
        </>
      )}
    </Dialog>
  )
}
