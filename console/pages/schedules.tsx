/** Records that are written again and again, by the clock. */
import { useState } from 'preact/hooks'
import type { Schedule as StoredSchedule } from '../../protocol/gen/tidemark/v1/schedules.ts'
import { call, type Json } from '../api/call.ts'
import { useRights } from '../api/session.ts'
import { useLoaded } from '../api/use-loaded.ts'
import { Dialog } from '../parts/dialog.tsx'
import { matches } from '../parts/filter.tsx'
import { numberOf, time } from '../parts/format.ts'
import { Loading, Problem, State } from '../parts/notices.tsx'
import { hrefOf } from '../parts/route.ts'
import { type Column, Table } from '../parts/table.tsx'
import { NewSchedule } from './new-schedule.tsx'

type Schedule = Json<StoredSchedule>

const COLUMNS: readonly Column<Schedule>[] = [
  { title: 'Schedule', isWide: true, value: ({ name }) => name },
  { title: 'Writes to', value: ({ topic }) => topic, cell: ({ topic }) => <a href={hrefOf(['topics', topic])}>{topic}</a> },
  { title: 'When', value: ({ cron }) => cron, cell: ({ cron }) => <code>{cron}</code> },
  { title: 'Zone', value: ({ zone }) => zone || 'UTC' },
  { title: 'Last', value: ({ lastMs }) => numberOf(lastMs), cell: ({ lastMs }) => (lastMs === undefined ? '–' : time(lastMs)) },
  {
    title: 'Next',
    value: ({ nextMs }) => numberOf(nextMs),
    cell: ({ nextMs, paused, blocked }) => {
      if (paused) return <State mood="idle">paused</State>
      if (blocked) return <State mood="bad">blocked</State>
      return nextMs === undefined ? 'never' : time(nextMs)
    },
  },
  { title: 'Owner', value: ({ owner }) => owner, cell: ({ owner }) => owner || <State mood="warn">no owner</State> },
]

type Change = 'run' | 'pause' | 'resume' | 'adopt' | 'delete'

/** What each change is called, and what it does. */
const CHANGES: Readonly<Record<Change, { readonly action: string; readonly word: string; readonly text: string }>> = {
  run: { action: 'SCHEDULE_ACTION_RUN_NOW', word: 'Write now', text: 'Its record is written once, besides its times.' },
  pause: { action: 'SCHEDULE_ACTION_PAUSE', word: 'Pause', text: 'Nothing is written until it is resumed.' },
  resume: { action: 'SCHEDULE_ACTION_RESUME', word: 'Resume', text: 'It goes on with its next time. What was missed is not made up.' },
  adopt: {
    action: 'SCHEDULE_ACTION_ADOPT',
    word: 'Adopt',
    text: 'You become the owner. The schedule writes with your permissions, and stops if the password or token that you are using now is changed or revoked.',
  },
  delete: { action: 'SCHEDULE_ACTION_DELETE', word: 'Delete', text: 'It writes nothing any more. Records that it has written stay.' },
}

export function Schedules({ sought }: { readonly sought: string }) {
  const { value, error, reload } = useLoaded((signal) => call('Schedules', 'listSchedules', {}, { signal }), [])
  const { canChange } = useRights()
  const [isCreating, setCreating] = useState(false)
  const [wanted, setWanted] = useState<{ readonly schedule: Schedule; readonly change: Change }>()
  if (value === undefined) return error === undefined ? <Loading /> : <Problem error={error} />
  const buttons: Column<Schedule> = {
    title: 'Change',
    value: () => undefined,
    cell: (schedule) =>
      (['run', schedule.paused ? 'resume' : 'pause', 'adopt', 'delete'] as const).map((change) => (
        <>
          <button type="button" class="small" onClick={() => setWanted({ schedule, change })}>
            {CHANGES[change].word} …
          </button>{' '}
        </>
      )),
  }
  const mayChange = canChange('write', 'topic')
  return (
    <>
      <Problem error={error} />
      {value.schedules
        .filter(({ blocked }) => blocked)
        .map(({ name, blocked }) => (
          <p class="notice bad" key={name}>
            Schedule {name} skips its runs: {blocked}.
          </p>
        ))}
      {value.schedules.some(({ owner }) => !owner) && (
        <p class="notice">Schedules without an owner write without a permission check. Adopt them to give them one.</p>
      )}
      {mayChange && (
        <div class="bar">
          <button type="button" onClick={() => setCreating(true)}>
            New schedule …
          </button>
        </div>
      )}
      <Table
        label="Schedules"
        columns={mayChange ? [...COLUMNS, buttons] : COLUMNS}
        rows={value.schedules.filter(({ name, topic }) => matches(`${name} ${topic}`, sought))}
        keyOf={({ name }) => name}
        empty={sought === '' ? 'There is none.' : `No schedule fits “${sought}”.`}
      />
      {isCreating && <NewSchedule onClose={() => setCreating(false)} onDone={reload} />}
      {wanted !== undefined && <ChangeDialog {...wanted} onClose={() => setWanted(undefined)} onDone={reload} />}
    </>
  )
}

interface ChangeProps {
  readonly schedule: Schedule
  readonly change: Change
  readonly onClose: () => void
  readonly onDone: () => void
}

function ChangeDialog({ schedule: { name }, change, onClose, onDone }: ChangeProps) {
  const { action, word, text } = CHANGES[change]
  // One for the dialog: who presses twice changes nothing twice.
  const [changeId] = useState(() => Math.floor(Math.random() * Number.MAX_SAFE_INTEGER))
  const run = async (): Promise<void> => {
    await call('Schedules', 'changeSchedule', { name, action, changeId })
    onDone()
  }
  const isDelete = change === 'delete'
  return (
    <Dialog
      title={`${word}: ${name}`}
      action={word}
      onAction={run}
      onClose={onClose}
      isDangerous={isDelete}
      {...(isDelete && { confirmName: name })}
    >
      <p>{text}</p>
    </Dialog>
  )
}
