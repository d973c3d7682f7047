/** The dialog that creates a schedule and previews its next runs. */
import { useState } from 'preact/hooks'
import { call } from '../api/call.ts'
import { useLoaded } from '../api/use-loaded.ts'
import { Dialog } from '../parts/dialog.tsx'
import { TextField } from '../parts/field.tsx'
import { timeInSeconds } from '../parts/format.ts'
import { Problem } from '../parts/notices.tsx'
import { useRecordFields } from '../parts/record-fields.tsx'

/** The browser's time zone. */
const ZONE = Intl.DateTimeFormat().resolvedOptions().timeZone

export function NewSchedule({ onClose }: { readonly onClose: () => void }) {
  const [name, setName] = useState('')
  const [topic, setTopic] = useState('')
  const [cron, setCron] = useState('0 3 * * *')
  const [zone, setZone] = useState(ZONE)
  const { fields, hasWarning, submit } = useRecordFields(topic, 4)
  const create = (): Promise<unknown> =>
    submit(async (record) => {
      await call('Schedules', 'createSchedule', { schedule: { name, topic, cron, zone, record } })
    })
  return (
    <Dialog
      title="New schedule"
      action={hasWarning ? 'Create anyway' : 'Create'}
      isDangerous={hasWarning}
      onAction={create}
      onClose={onClose}
      isDisabled={name === '' || topic === '' || cron === ''}
    >
      <div class="row">
        <TextField label="Name" value={name} onValue={setName} />
        <TextField label="Topic" value={topic} onValue={setTopic} />
      </div>
      <div class="row">
        <TextField label="Cron (minute hour day month weekday)" value={cron} onValue={setCron} />
        <TextField label="Time zone" value={zone} onValue={setZone} hint="UTC" />
      </div>
      {fields}
      {topic !== '' && cron !== '' && <NextTimes topic={topic} cron={cron} zone={zone} />}
    </Dialog>
  )
}

interface PreviewRequest {
  readonly topic: string
  readonly cron: string
  readonly zone: string
}

/** Debounces the preview while the user types. */
const DEBOUNCE_MS = 300

function NextTimes(request: PreviewRequest) {
  const load = async (signal: AbortSignal): Promise<readonly (number | string)[]> => {
    await new Promise((resolve) => setTimeout(resolve, DEBOUNCE_MS))
    return signal.aborted ? [] : (await call('Schedules', 'previewSchedule', request, { signal })).timesMs
  }
  const { value, error } = useLoaded(load, [request], 0)
  if (error !== undefined) return <Problem error={error} />
  if (value === undefined) return null
  return (
    <div role="status">
      {value.length === 0 ? 'This schedule would never run.' : 'Next runs, in your time zone:'}
      <ul>
        {value.map((one) => (
          <li key={one}>{timeInSeconds(one)}</li>
        ))}
      </ul>
    </div>
  )
}
