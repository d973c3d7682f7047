/** Makes a schedule. Its next times are shown before. */
import { useState } from 'preact/hooks'
import { base64Of } from '../api/base64.ts'
import { call } from '../api/call.ts'
import { useLoaded } from '../api/use-loaded.ts'
import { Dialog } from '../parts/dialog.tsx'
import { TextField } from '../parts/field.tsx'
import { timeInSeconds } from '../parts/format.ts'
import { Problem } from '../parts/notices.tsx'

/** That of who looks. */
const ZONE = Intl.DateTimeFormat().resolvedOptions().timeZone

export function NewSchedule({ onClose, onDone }: { readonly onClose: () => void; readonly onDone: () => void }) {
  const [name, setName] = useState('')
  const [topic, setTopic] = useState('')
  const [cron, setCron] = useState('0 3 * * *')
  const [zone, setZone] = useState(ZONE)
  const [key, setKey] = useState('')
  const [value, setValue] = useState('')
  const create = async (): Promise<void> => {
    const bytesOf = (text: string): string => base64Of(new TextEncoder().encode(text))
    const record = { ...(key !== '' && { key: bytesOf(key) }), value: bytesOf(value) }
    await call('Schedules', 'createSchedule', { schedule: { name, topic, cron, zone, record } })
    onDone()
  }
  return (
    <Dialog
      title="New schedule"
      action="Create"
      onAction={create}
      onClose={onClose}
      isDisabled={name === '' || topic === '' || cron === ''}
    >
      <div class="row">
        <TextField label="Name" value={name} onValue={setName} />
        <TextField label="Writes to the topic" value={topic} onValue={setTopic} />
      </div>
      <div class="row">
        <TextField label="Minute hour day month weekday" value={cron} onValue={setCron} />
        <TextField label="Time zone" value={zone} onValue={setZone} hint="UTC" />
      </div>
      <TextField label="Key, if it has one" value={key} onValue={setKey} />
      <label class="field">
        <span>Value</span>
        <textarea rows={4} value={value} onInput={({ currentTarget }) => setValue(currentTarget.value)} spellcheck={false} />
      </label>
      {topic !== '' && cron !== '' && <NextTimes topic={topic} cron={cron} zone={zone} />}
    </Dialog>
  )
}

interface Wanted {
  readonly topic: string
  readonly cron: string
  readonly zone: string
}

/** As long as somebody types, nobody is asked. */
const PAUSE_MS = 300

function NextTimes(wanted: Wanted) {
  const load = async (signal: AbortSignal): Promise<readonly (number | string)[]> => {
    await new Promise((resolve) => setTimeout(resolve, PAUSE_MS))
    return signal.aborted ? [] : (await call('Schedules', 'previewSchedule', wanted, { signal })).timesMs
  }
  const { value, error } = useLoaded(load, [wanted], 0)
  if (error !== undefined) return <Problem error={error} />
  if (value === undefined) return null
  return (
    <div role="status">
      {value.length === 0 ? 'That never comes.' : 'It comes, by your clock:'}
      <ul>
        {value.map((one) => (
          <li key={one}>{timeInSeconds(one)}</li>
        ))}
      </ul>
    </div>
  )
}
