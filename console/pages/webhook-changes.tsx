/** The action buttons of a webhook, each with a confirmation dialog. */
import { useState } from 'preact/hooks'
import type { PushSubscription } from '../../protocol/gen/tidemark/v1/push.ts'
import { base64Of } from '../api/base64.ts'
import { call, type Json } from '../api/call.ts'
import { useRecheck } from '../api/use-recheck.ts'
import { loadWebhooks } from '../api/webhooks.ts'
import { Dialog } from '../parts/dialog.tsx'
import { go, hrefOf } from '../parts/route.ts'
import { EditWebhook } from './webhook-dialog.tsx'

interface ChangesProps {
  readonly subscription: Json<PushSubscription>
  readonly isPaused: boolean
  /** Whether records may be waiting for a retry. */
  readonly isFailing: boolean
  readonly onSecret: (secret: string) => void
}

type Change = 'resume' | 'pause' | 'settings' | 'secret' | 'delete'

const LABELS: Readonly<Record<Change, string>> = {
  resume: 'Send now',
  pause: 'Pause',
  settings: 'Edit',
  secret: 'New secret',
  delete: 'Delete',
}

export function WebhookChanges({ isPaused, isFailing, ...props }: ChangesProps) {
  const [change, setChange] = useState<Change>()
  const changes: Change[] = [isPaused ? 'resume' : 'pause', 'settings', 'secret', 'delete']
  if (isFailing && !isPaused) changes.unshift('resume')
  return (
    <>
      <Test name={props.subscription.name} />
      {changes.map((one) => (
        <button key={one} type="button" class={one === 'resume' ? 'primary' : ''} onClick={() => setChange(one)}>
          {one === 'resume' && isPaused ? 'Resume' : LABELS[one]} …
        </button>
      ))}
      {change !== undefined && <ChangeDialog {...props} change={change} onClose={() => setChange(undefined)} />}
    </>
  )
}

type ChangeProps = Omit<ChangesProps, 'isPaused' | 'isFailing'> & { readonly change: Change; readonly onClose: () => void }

function ChangeDialog({ change, subscription, onSecret, onClose }: ChangeProps) {
  const { name } = subscription
  const send = (what: 'pauseSubscription' | 'resumeSubscription') => call('Push', what, { name })
  const renewSecret = async (): Promise<void> => {
    const newSecret = `whsec_${base64Of(crypto.getRandomValues(new Uint8Array(32)))}`
    await call('Push', 'updateSubscription', { name, newSecret })
    onSecret(newSecret)
  }
  const recheck = useRecheck(subscription, ['topic', 'url'], async (signal) => (await loadWebhooks(signal, name))[0]?.subscription)
  const remove = async (): Promise<void> => {
    await recheck()
    await call('Push', 'deleteSubscription', { name })
    go(hrefOf(['webhooks']))
  }
  switch (change) {
    case 'resume':
      return (
        <Dialog title={`Resume ${name}`} action="Send" onAction={() => send('resumeSubscription')} onClose={onClose}>
          <p>Pending records are sent immediately, including those that are waiting for a retry.</p>
        </Dialog>
      )
    case 'pause':
      return (
        <Dialog title={`Pause ${name}`} action="Pause" onAction={() => send('pauseSubscription')} onClose={onClose}>
          <p>No requests are sent until the webhook is resumed.</p>
        </Dialog>
      )
    case 'settings':
      return <EditWebhook current={subscription} onClose={onClose} />
    case 'secret':
      return (
        <Dialog title={`New secret for ${name}`} action="Generate" onAction={renewSecret} onClose={onClose}>
          <p>Requests are signed with the new secret from now on, and also with the old one for one day.</p>
        </Dialog>
      )
    case 'delete':
      return (
        <Dialog title={`Delete ${name}`} action="Delete" onAction={remove} onClose={onClose} isDangerous confirmName={name}>
          <p>The webhook stops sending requests, and its signing secret is deleted. Its queue remains, and keeps the unsent records.</p>
        </Dialog>
      )
  }
}

/** Sends a test request without a record, and shows the result as the button's label. */
function Test({ name }: { readonly name: string }) {
  const [label, setLabel] = useState('Test')
  const test = async (): Promise<void> => {
    setLabel('Testing …')
    try {
      const { attempt } = await call('Push', 'testSubscription', { name })
      setLabel(attempt?.problem || `Status ${attempt?.status}`)
    } catch (error) {
      setLabel((error as Error).message)
    }
  }
  return (
    <button type="button" class="cut" title={label} onClick={() => void test()} aria-live="polite">
      {label}
    </button>
  )
}
