/** The dialog that resets a group's offsets. It previews the change per partition, and returns the previous offsets for Undo. */
import { useState } from 'preact/hooks'
import type { ResetOffsetsRequest, ResetPartitionResult } from '../../protocol/gen/tidemark/v1/groups.ts'
import { call, CallError, type Json } from '../api/call.ts'
import { coordinatorOf } from '../api/nodes.ts'
import { countOffsets } from '../api/offsets.ts'
import { useLoaded } from '../api/use-loaded.ts'
import { Dialog } from '../parts/dialog.tsx'
import { count, numberOf, plural, timeZone } from '../parts/format.ts'
import { Problem } from '../parts/notices.tsx'
import { type Column, Table } from '../parts/table.tsx'

type Result = Json<ResetPartitionResult>
type ResetTarget = Pick<Json<ResetOffsetsRequest>, 'position' | 'timestampMs' | 'shift'>
type Kind = 'earliest' | 'latest' | 'time' | 'shift'

const COLUMNS: readonly Column<Result>[] = [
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
function distanceOf({ previousOffset, offset, error, gaps }: Result): number {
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
  /** Called with the offsets before the reset. */
  readonly onDone: (before: readonly ExplicitOffset[]) => void
}

export interface ExplicitOffset {
  readonly topic: string
  readonly partition: number | string
  readonly offset: number | string
}

export function ResetDialog({ group, topics, onClose, onDone }: ResetProps) {
  const [kind, setKind] = useState<Kind>('earliest')
  const [text, setText] = useState('')
  const [topic, setTopic] = useState('')
  const target = targetOf(kind, text)
  const selection = topic === '' ? {} : { topics: [{ topic }] }
  const resetOffsets = async (dryRun: boolean): Promise<readonly Result[]> => {
    const request = { group, ...selection, dryRun, ...target }
    return (await call('Groups', 'resetOffsets', request, { node: await coordinatorOf(group) })).partitions
  }
  const preview = useLoaded(async () => (target === undefined ? [] : await resetOffsets(true)), [kind, text, topic], 0)
  const change = async (): Promise<void> => {
    const results = await resetOffsets(false)
    const before = results.flatMap(({ topic, partition, previousOffset: offset, error }) =>
      error || offset === undefined ? [] : [{ topic, partition, offset }],
    )
    onDone(before)
    const failed = results.find(({ error }) => error)
    if (failed?.error) throw new CallError(failed.error.code, `${failed.topic}-${failed.partition}: ${failed.error.message}`)
  }
  const rows = preview.value ?? []
  return (
    <Dialog
      title={`Reset offsets of ${group}`}
      action={`Reset ${plural(rows.length, 'partition')}`}
      onAction={change}
      onClose={onClose}
      isDisabled={rows.length === 0}
    >
      <div class="row">
        <Target kind={kind} text={text} onKind={setKind} onText={setText} />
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
      <Problem error={preview.error} />
      <Table
        label="Offset changes"
        columns={COLUMNS}
        rows={rows}
        keyOf={({ topic, partition }) => `${topic} ${partition}`}
        empty="Nothing to reset yet."
      />
      <p class="hint">Active members continue from the new offsets.</p>
    </Dialog>
  )
}

/** Converts the form input to the target of an offset reset. Returns undefined while the input is incomplete. */
function targetOf(kind: Kind, text: string): ResetTarget | undefined {
  switch (kind) {
    case 'earliest':
      return { position: 'OFFSET_POSITION_EARLIEST' }
    case 'latest':
      return { position: 'OFFSET_POSITION_LATEST' }
    case 'time':
      return text === '' ? undefined : { timestampMs: new Date(text).getTime() }
    case 'shift':
      return text === '' ? undefined : { shift: Number(text) }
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
          <input type="datetime-local" step="1" value={text} onInput={({ currentTarget }) => onText(currentTarget.value)} />
        </label>
      )}
      {kind === 'shift' && (
        <label class="field">
          <span>Shift by (negative to rewind)</span>
          <input type="number" value={text} onInput={({ currentTarget }) => onText(currentTarget.value)} />
        </label>
      )}
    </>
  )
}
