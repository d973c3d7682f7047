/** The list of cron schedules, with dialogs to run, pause, resume, adopt and delete them. */
import { useState } from 'preact/hooks'
import type { Schedule as StoredSchedule } from '../../protocol/gen/tidemark/v1/schedules.ts'
import { call, type Json } from '../api/call.ts'
import { usePermissions } from '../api/session.ts'
import { useLoaded } from '../api/use-loaded.ts'
import { useRecheck } from '../api/use-recheck.ts'
import { Dialog } from '../parts/dialog.tsx'
import { matches } from '../parts/filter.tsx'
import { numberOf, timeInSeconds } from '../parts/format.ts'
import { Loading, Problem, State } from '../parts/notices.tsx'
import { hrefOf } from '../parts/route.ts'
import { type Column, Table } from '../parts/table.tsx'
import { NewSchedule } from './new-schedule.tsx'
import { ScheduleRecord } from './schedule-record.tsx'

type Schedule = Json<StoredSchedule>

const COLUMNS: readonly Column<Schedule>[] = [
  { title: 'Schedule', isProse: true, value: ({ name }) => name },
  { title: 'Topic', value: ({ topic }) => topic, cell: ({ topic }) => <a href={hrefOf(['topics', topic])}>{topic}</a> },
  { title: 'Cron', value: ({ cron }) => cron, cell: ({ cron }) => <code>{cron}</code> },
  { title: 'Time zone', value: ({ zone }) => zone || 'UTC' },
  {
    title: 'Last run',
    isProse: true,
    value: ({ lastMs }) => numberOf(lastMs),
    cell: ({ lastMs }) => (lastMs === undefined ? '–' : timeInSeconds(lastMs)),
  },
  {
    title: 'Next run',
    isProse: true,
    value: ({ nextMs }) => numberOf(nextMs),
    cell: ({ nextMs, paused, blocked }) => {
      if (paused) return <State tone="idle">paused</State>
      if (blocked) return <State tone="bad">blocked</State>
      return nextMs === undefined ? 'never' : timeInSeconds(nextMs)
    },
  },
  { title: 'Owner', value: ({ owner }) => owner, cell: ({ owner }) => owner || <State tone="warn">no owner</State> },
]

function recordColumn(show: (name: string) => void): Column<Schedule> {
  return {
    title: 'Record',
    value: () => undefined,
    cell: ({ name }) => (
      <button type="button" class="small" onClick={() => show(name)}>
        Show
      </button>
    ),
  }
}

type Change = 'run' | 'pause' | 'resume' | 'adopt' | 'delete'

/** The API action, button label and dialog text of each change. */
const CHANGES: Readonly<Record<Change, { readonly action: string; readonly label: string; readonly text: string }>> = {
  run: {
    action: 'SCHEDULE_ACTION_RUN_NOW',
    label: 'Run now',
    text: 'The schedule writes its record once, in addition to its regular runs.',
  },
  pause: { action: 'SCHEDULE_ACTION_PAUSE', label: 'Pause', text: 'The schedule writes no records until it is resumed.' },
  resume: { action: 'SCHEDULE_ACTION_RESUME', label: 'Resume', text: 'The schedule continues with its next run. Missed runs are skipped.' },
  adopt: {
    action: 'SCHEDULE_ACTION_ADOPT',
    label: 'Adopt',
    text: 'You become the owner. The schedule writes with your permissions, and stops if the password or token that you are using now is changed or revoked.',
  },
  delete: {
    action: 'SCHEDULE_ACTION_DELETE',
    label: 'Delete',
    text: 'The schedule stops running. Records that it has already written are kept.',
  },
}

interface Selection {
  readonly schedule: Schedule
  readonly change: Change
}

function actionColumn(select: (selection: Selection) => void): Column<Schedule> {
  return {
    title: 'Actions',
    isProse: true,
    value: () => undefined,
    cell: (schedule) =>
      (['run', schedule.paused ? 'resume' : 'pause', 'adopt', 'delete'] as const).map((change) => (
        <>
          <button type="button" class="small" onClick={() => select({ schedule, change })}>
            {CHANGES[change].label} …
          </button>{' '}
        </>
      )),
  }
}

export function Schedules({ searchText }: { readonly searchText: string }) {
  const { value, error } = useLoaded((signal) => call('Schedules', 'listSchedules', {}, { signal }), [])
  const { canChange } = usePermissions()
  const [isCreating, setCreating] = useState(false)
  const [selection, setSelection] = useState<Selection>()
  const [shownName, setShownName] = useState<string>()
  if (value === undefined) return error === undefined ? <Loading /> : <Problem error={error} />
  const shown = value.schedules.find(({ name }) => name === shownName)
  const buttons = actionColumn(setSelection)
  const mayChange = canChange('write', 'topic')
  return (
    <>
      <Problem error={error} />
      {value.schedules
        .filter(({ blocked }) => blocked)
        .map(({ name, blocked }) => (
          <p class="notice bad" key={name}>
            Schedule {name} is blocked: {blocked}.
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
        columns={[...COLUMNS, recordColumn(setShownName), ...(mayChange ? [buttons] : [])]}
        rows={value.schedules.filter(({ name, topic }) => matches(`${name} ${topic}`, searchText))}
        keyOf={({ name }) => name}
        empty={searchText === '' ? 'No schedules yet.' : `No schedule matches “${searchText}”.`}
      />
      {shown !== undefined && <ScheduleRecord schedule={shown} onClose={() => setShownName(undefined)} />}
      {isCreating && <NewSchedule onClose={() => setCreating(false)} />}
      {selection !== undefined && <ChangeDialog {...selection} onClose={() => setSelection(undefined)} />}
    </>
  )
}

interface ChangeProps extends Selection {
  readonly onClose: () => void
}

function ChangeDialog({ schedule, change, onClose }: ChangeProps) {
  const { name } = schedule
  const { action, label, text } = CHANGES[change]
  // One idempotency key per dialog, so that submitting twice applies the change once.
  const [changeId] = useState(() => Math.floor(Math.random() * Number.MAX_SAFE_INTEGER))
  const recheck = useRecheck(schedule, ['topic', 'cron'], async (signal) =>
    (await call('Schedules', 'listSchedules', {}, { signal })).schedules.find((one) => one.name === name),
  )
  const run = () => recheck().then(() => call('Schedules', 'changeSchedule', { name, action, changeId }))
  const isDelete = change === 'delete'
  return (
    <Dialog
      title={`${label}: ${name}`}
      action={label}
      onAction={run}
      onClose={onClose}
      isDangerous={isDelete}
      {...(isDelete && { confirmName: name })}
    >
      <p>{text}</p>
    </Dialog>
  )
}
