/** The button and dialog that pause or resume a consumer group, a queue or a webhook. */
import { useState } from 'preact/hooks'
import { CallError, call, checked } from '../api/call.ts'
import { usePermissions } from '../api/session.ts'
import { PreviewDialog } from '../parts/preview-dialog.tsx'

interface PauseProps {
  readonly group: string
  readonly isPaused: boolean
}

type Action = 'Pause' | 'Resume'

/** The Pause or Resume button of a group. Renders nothing if the user lacks `alter-configs` on the group, or the console is read-only. */
export function Pause({ group, isPaused }: PauseProps) {
  const { canChange } = usePermissions({ group })
  // The dialog keeps the action that opened it, even if someone else pauses or resumes the group meanwhile.
  const [opened, setOpened] = useState<Action>()
  if (!canChange('alter-configs', 'group')) return null
  const action = isPaused ? 'Resume' : 'Pause'
  return (
    <>
      <button type="button" onClick={() => setOpened(action)}>
        {action} …
      </button>
      {opened !== undefined && <PauseDialog group={group} action={opened} onClose={() => setOpened(undefined)} />}
    </>
  )
}

function PauseDialog({ group, action, onClose }: { readonly group: string; readonly action: Action; readonly onClose: () => void }) {
  const change = async (): Promise<void> => {
    const paused = action === 'Resume' ? { reset: ['paused'] } : { set: { paused: 'true' } }
    const resource = { scope: 'CONFIG_SCOPE_GROUP', name: group }
    checked((await call('Cluster', 'alterConfigs', { resources: [{ resource, ...paused }] })).resources[0])
  }
  return (
    <PreviewDialog
      title={`${action} ${group}`}
      action={action}
      preview={(signal) => describeScope(group, signal)}
      keys={[group]}
      present={(scope) => ({ effect: <p class="effects">{scope}</p> })}
      onAction={change}
      onClose={onClose}
    >
      <p>
        {action === 'Resume'
          ? 'The group continues from where it was paused.'
          : 'The group gets no records until it is resumed. Members can finish their current records. Kafka consumers cannot be paused.'}
      </p>
    </PreviewDialog>
  )
}

/** Names the group's queues. A failed lookup must not prevent a pause, which is most needed during an incident. */
async function describeScope(group: string, signal: AbortSignal): Promise<string> {
  const scope = 'This applies to every topic that the group reads.'
  try {
    const { queues } = await call('Queues', 'describeQueues', { group }, { signal })
    const topics = [...new Set(queues.map(({ topic }) => topic))]
    return topics.length === 0 ? scope : `${scope} Its queues, as far as you may describe them: ${topics.join(', ')}.`
  } catch (error) {
    if (!(error instanceof CallError)) throw error
    return `${scope} Its queues could not be listed: ${error.message}`
  }
}
