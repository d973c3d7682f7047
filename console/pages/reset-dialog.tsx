/** The dialog that resets a group's offsets. It previews the change per partition, and returns the previous offsets for Undo. */
import { useState } from 'preact/hooks'
import { countOffsets } from '../api/offsets.ts'
import {
  applyReset,
  checkPartitions,
  previewReset,
  type ResetPreview,
  type ResetResult,
  type ResetTarget,
  withoutErrors,
} from '../api/resets.ts'
import { Input } from '../parts/field.tsx'
import { count, numberOf, plural, timeZone } from '../parts/format.ts'
import { type Presented, PreviewDialog } from '../parts/preview-dialog.tsx'
import { type Column, Table } from '../parts/table.tsx'

type Kind = 'earliest' | 'latest' | 'time' | 'shift'

const COLUMNS: readonly Column<ResetResult>[] = [
  { title: 'Topic', isWide: true, value: ({ topic }) => topic },
  { title: 'Partition', isNumber: true, value: ({ partition }) => numberOf(partition) },
  {
    title: 'Current offset',
    isNumber: true,
    value: ({ previousOffset }) => numberOf(previousOffset),
    cell: ({ previousOffset }) => (previousOffset === undefined ? '–' : count(previousOffset)),
  },
  {
    title: 'New offset',
    isNumber: true,
    value: ({ offset }) => numberOf(offset),
    cell: ({ offset, error }) => (error ? <span class="bad">{error.code}</span> : <b>{count(offset)}</b>),
  },
  { title: 'Records', isNumber: true, value: distanceOf, cell: (result) => signed(distanceOf(result)) },
]

/** The number of records that the reset skips. Negative if records will be consumed again. */
function distanceOf({ previousOffset, offset, error, gaps }: ResetResult): number {
  const [from, to] = [numberOf(previousOffset), numberOf(offset)]
  return error ? 0 : countOffsets(gaps, from, to) - countOffsets(gaps, to, from)
}

function signed(distance: number): string {
  return distance === 0 ? 'no change' : distance < 0 ? `${count(-distance)} replayed` : `${count(distance)} skipped`
}

interface ResetProps {
  readonly group: string
  readonly topics: readonly string[]
  readonly onClose: () => void
  /** Called with the partitions that were reset. */
  readonly onDone: (results: readonly ResetResult[]) => void
}

export function ResetDialog({ group, topics, onClose, onDone }: ResetProps) {
  const [kind, setKind] = useState<Kind>('earliest')
  const [text, setText] = useState('')
  const [topic, setTopic] = useState('')
  const target = targetOf(kind, text)
  const change = async (preview: ResetPreview): Promise<void> => {
    const results = await applyReset(group, preview)
    onDone(withoutErrors(results))
    checkPartitions(results)
  }
  const changeKind = (next: Kind): void => {
    setKind(next)
    setText('')
  }
  return (
    <PreviewDialog
      title={`Reset offsets of ${group}`}
      action="Reset"
      preview={target && ((signal) => previewReset(group, topic, target, signal))}
      keys={[target, topic]}
      present={present}
      onAction={change}
      onClose={onClose}
    >
      <div class="row">
        <Target kind={kind} text={text} onKind={changeKind} onText={setText} />
        {topics.length > 1 && (
          <label class="field">
            <span>Topic</span>
            <select value={topic} onChange={({ currentTarget }) => setTopic(currentTarget.value)}>
              <option value="">all</option>
              {topics.map((name) => (
                <option key={name}>{name}</option>
              ))}
            </select>
          </label>
        )}
      </div>
    </PreviewDialog>
  )
}

function present({ partitions }: ResetPreview): Presented {
  const changed = withoutErrors(partitions)
  const total = (sign: number): number => changed.reduce((sum, result) => sum + Math.max(0, sign * distanceOf(result)), 0)
  return {
    action: `Reset ${plural(changed.length, 'partition')}`,
    isDisabled: changed.length === 0,
    effect: (
      <>
        <Table
          label="Offset changes"
          columns={COLUMNS}
          rows={partitions}
          keyOf={({ topic, partition }) => `${topic} ${partition}`}
          empty="This group has no partitions to reset."
        />
        <p>
          {plural(total(1), 'record')} will be skipped, and {count(total(-1))} replayed. Active members continue from the new offsets.
        </p>
      </>
    ),
  }
}

/** Converts the form input to the target of an offset reset. Returns undefined while the input is incomplete. */
function targetOf(kind: Kind, text: string): ResetTarget | undefined {
  switch (kind) {
    case 'earliest':
      return { position: 'OFFSET_POSITION_EARLIEST' }
    case 'latest':
      return { position: 'OFFSET_POSITION_LATEST' }
    case 'time': {
      const timestampMs = new Date(text).getTime()
      return timestampMs >= 0 ? { timestampMs } : undefined
    }
    case 'shift':
      return /^-?\d{1,15}$/.test(text) ? { shift: Number(text) } : undefined
  }
}

interface TargetProps {
  readonly kind: Kind
  readonly text: string
  readonly onKind: (kind: Kind) => void
  readonly onText: (text: string) => void
}

function Target({ kind, text, onKind, onText }: TargetProps) {
  return (
    <>
      <label class="field">
        <span>Reset to</span>
        <select value={kind} onChange={({ currentTarget }) => onKind(currentTarget.value as Kind)}>
          <option value="earliest">earliest offset</option>
          <option value="latest">latest offset</option>
          <option value="time">timestamp</option>
          <option value="shift">relative offset</option>
        </select>
      </label>
      {kind === 'time' && (
        <label class="field">
          <span>Time ({timeZone()})</span>
          <Input type="datetime-local" step={1} value={text} onValue={onText} />
        </label>
      )}
      {kind === 'shift' && (
        <label class="field">
          <span>Shift by (negative to rewind)</span>
          <Input type="number" value={text} onValue={onText} />
        </label>
      )}
    </>
  )
}
