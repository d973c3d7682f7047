/** The dialogs that create and edit a webhook. */
import { useState } from 'preact/hooks'
import type { PushSubscription } from '../../protocol/gen/tidemark/v1/push.ts'
import { CallError, call, type Json } from '../api/call.ts'
import { queueKey } from '../api/queues.ts'
import { checkUpgraded } from '../api/session.ts'
import { type Backlog, loadOtherBacklogs } from '../api/webhooks.ts'
import { Dialog } from '../parts/dialog.tsx'
import { Choice, conditionsOf, FilterField, PasswordField, TextField } from '../parts/field.tsx'
import { plural } from '../parts/format.ts'
import { type Presented, PreviewDialog } from '../parts/preview-dialog.tsx'

const QUEUE_CHOICES = { EXISTING_QUEUE_RESET: 'Skip them', EXISTING_QUEUE_CONTINUE: 'Send them to this URL' }

export function NewWebhook({ onClose, onSecret }: { readonly onClose: () => void; readonly onSecret: (secret: string) => void }) {
  const [name, setName] = useState('')
  const [topic, setTopic] = useState('')
  const [url, setUrl] = useState('')
  const [filter, setFilter] = useState('')
  const [choice, setChoice] = useState('EXISTING_QUEUE_RESET')
  const key = queueKey({ topic, group: name })
  const create = async (left: Backlog | undefined): Promise<void> => {
    await checkUpgraded('create a webhook')
    const subscription = { name, topic, url, filter: conditionsOf(filter) }
    const { secret } = await call('Push', 'createSubscription', { subscription, existingQueue: left ? choice : 'EXISTING_QUEUE_REFUSE' })
    if (secret === '') throw new CallError('SUBSCRIPTION_ALREADY_EXISTS', `webhook ${name} already exists`, 'failed')
    onSecret(secret)
  }
  const present = (left: Backlog | undefined): Presented => ({
    isDangerous: left !== undefined && choice === 'EXISTING_QUEUE_RESET',
    effect: left && (
      <>
        <p class="notice warn">
          The group {name} already has a queue on {topic}, as after a webhook was deleted. So far it has{' '}
          {left.backlog === undefined ? 'an unknown number of unsent records' : plural(left.backlog, 'unsent record')}.
        </p>
        <Choice label="All earlier records" value={choice} onValue={setChoice} options={QUEUE_CHOICES} />
      </>
    ),
  })
  return (
    <PreviewDialog
      title="New webhook"
      action="Create"
      preview={loadOtherBacklogs}
      keys={[]}
      present={(backlogs) => present(backlogs.get(key))}
      onAction={(backlogs) => create(backlogs.get(key))}
      onClose={onClose}
      isDisabled={[name, topic, url].includes('')}
    >
      <div class="row">
        <TextField label="Name" value={name} onValue={setName} />
        <TextField label="Topic" value={topic} onValue={setTopic} />
      </div>
      <TextField label="URL" value={url} onValue={setUrl} hint="https://example.com/hooks" />
      <FilterField value={filter} onValue={setFilter} />
      <p>Each record written from now on is sent to the URL, and retried if the request fails.</p>
    </PreviewDialog>
  )
}

/** Sends only the fields that the user has changed. `current` keeps following the changes of others. */
export function EditWebhook({ current, onClose }: { readonly current: Json<PushSubscription>; readonly onClose: () => void }) {
  const [initial] = useState({ url: current.url, filter: current.filter.join('\n') })
  const [url, setUrl] = useState(initial.url)
  const [filter, setFilter] = useState(initial.filter)
  // An empty value removes the header. A header without an entry is undecided.
  const [values, setValues] = useState<ReadonlyMap<string, string | undefined>>(new Map())
  const isNewOrigin = url !== initial.url && URL.parse(url)?.origin !== URL.parse(current.url)?.origin
  const headers = isNewOrigin ? Object.keys(current.headers) : []
  const save = async (): Promise<void> => {
    if (url !== initial.url) await checkUpgraded('change the URL')
    await call('Push', 'updateSubscription', {
      name: current.name,
      ...(url !== initial.url && { url }),
      ...(filter !== initial.filter && { filter: { conditions: conditionsOf(filter) } }),
      headers: Object.fromEntries(headers.map((header) => [header, values.get(header) ?? ''])),
      requireHeaders: true,
    })
  }
  const isIncomplete = url === '' || headers.some((header) => values.get(header) === undefined)
  return (
    <Dialog title={`Edit ${current.name}`} action="Save" onAction={save} onClose={onClose} isDisabled={isIncomplete}>
      <TextField label="URL" value={url} onValue={setUrl} hint="https://example.com/hooks" />
      {headers.length > 0 && (
        <p class="notice warn">Headers can contain credentials, so their values are not kept for another scheme, host or port.</p>
      )}
      {headers.map((header) => (
        <HeaderField
          key={header}
          name={header}
          value={values.get(header)}
          onValue={(value) => setValues(new Map(values).set(header, value))}
        />
      ))}
      <FilterField value={filter} onValue={setFilter} />
      <p>The change applies from the next request.{url !== initial.url && ' With a new URL, the webhook uses your permissions.'}</p>
    </Dialog>
  )
}

interface HeaderProps {
  readonly name: string
  /** Empty to remove the header, and undefined until the user has decided. */
  readonly value: string | undefined
  readonly onValue: (value: string | undefined) => void
}

function HeaderField({ name, value, onValue }: HeaderProps) {
  return (
    <>
      <PasswordField label={`Value of ${name}`} value={value ?? ''} onValue={(typed) => onValue(typed || undefined)} />
      <label class="check">
        <input type="checkbox" checked={value === ''} onChange={() => onValue(value === '' ? undefined : '')} /> Remove {name}
      </label>
    </>
  )
}
