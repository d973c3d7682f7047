/** The dialog that creates or edits a webhook. */
import { useState } from 'preact/hooks'
import type { PushSubscription } from '../../protocol/gen/tidemark/v1/push.ts'
import { call, type Json } from '../api/call.ts'
import { Dialog } from '../parts/dialog.tsx'
import { conditionsOf, FilterField, TextField } from '../parts/field.tsx'

interface WebhookDialogProps {
  /** The webhook to edit. Omitted when creating one. */
  readonly existing?: Json<PushSubscription>
  readonly onClose: () => void
  /** Called after the webhook is saved. `secret` is the signing secret of a new webhook, and empty after an edit. */
  readonly onDone: (secret: string) => void
}

export function WebhookDialog({ existing, onClose, onDone }: WebhookDialogProps) {
  const isNew = existing === undefined
  const [name, setName] = useState(existing?.name ?? '')
  const [topic, setTopic] = useState(existing?.topic ?? '')
  const [url, setUrl] = useState(existing?.url ?? '')
  const [filter, setFilter] = useState(existing?.filter.join('\n') ?? '')
  const save = async (): Promise<void> => {
    const conditions = conditionsOf(filter)
    if (isNew) onDone((await call('Push', 'createSubscription', { subscription: { name, topic, url, filter: conditions } })).secret)
    else {
      await call('Push', 'updateSubscription', { name, url, filter: { conditions } })
      onDone('')
    }
  }
  return (
    <Dialog
      title={isNew ? 'New webhook' : `Edit ${name}`}
      action={isNew ? 'Create' : 'Save'}
      onAction={save}
      onClose={onClose}
      isDisabled={[name, topic, url].includes('')}
    >
      {isNew && (
        <div class="row">
          <TextField label="Name" value={name} onValue={setName} />
          <TextField label="Topic" value={topic} onValue={setTopic} />
        </div>
      )}
      <TextField label="URL" value={url} onValue={setUrl} hint="https://example.com/hooks" />
      <FilterField value={filter} onValue={setFilter} />
      <p>
        {isNew
          ? 'Each record written from now on is sent to the URL, and retried if the request fails.'
          : 'The change applies from the next request.'}
      </p>
    </Dialog>
  )
}
