/** The button and dialog that pause or resume a consumer group, a queue or a webhook. */
import { useState } from 'preact/hooks'
import { call, checked } from '../api/call.ts'
import { usePermissions } from '../api/session.ts'
import { Dialog } from '../parts/dialog.tsx'

interface PauseProps {
  readonly group: string
  readonly isPaused: boolean
  readonly onDone: () => void
}

/** The Pause or Resume button of a group. Renders nothing if the user lacks `alter-configs` on the group, or the console is read-only. */
export function Pause({ group, isPaused, onDone }: PauseProps) {
  const { canChange } = usePermissions({ group })
  const [isOpen, setOpen] = useState(false)
  if (!canChange('alter-configs', 'group')) return null
  const word = isPaused ? 'Resume' : 'Pause'
  const change = async (): Promise<void> => {
    const paused = isPaused ? { reset: ['paused'] } : { set: { paused: 'true' } }
    const { resources } = await call('Cluster', 'alterConfigs', {
      resources: [{ resource: { scope: 'CONFIG_SCOPE_GROUP', name: group }, ...paused }],
    })
    checked(resources[0])
    onDone()
  }
  return (
    <>
      <button type="button" onClick={() => setOpen(true)}>
        {word} …
      </button>
      {isOpen && (
        <Dialog title={`${word} ${group}`} action={word} onAction={change} onClose={() => setOpen(false)}>
          <p>
            {isPaused
              ? 'The group continues from where it was paused.'
              : 'The group gets no records until it is resumed. Members can finish their current records. Kafka consumers cannot be paused.'}
          </p>
        </Dialog>
      )}
    </>
  )
}
