/** The list of webhooks, with their topic, URL and delivery state. */
import { useState } from 'preact/hooks'
import { usePermissions } from '../api/session.ts'
import { useLoaded } from '../api/use-loaded.ts'
import { loadWebhooks, stateOf, sumOf, suspendedMsOf, type Webhook } from '../api/webhooks.ts'
import { Filter, matches } from '../parts/filter.tsx'
import { count, span } from '../parts/format.ts'
import { Head, Loading, Problem, State } from '../parts/notices.tsx'
import { hrefOf, type Route } from '../parts/route.ts'
import { Secret } from '../parts/secret.tsx'
import { type Column, Table } from '../parts/table.tsx'
import { lagText } from './routes.tsx'
import { NewWebhook } from './webhook-dialog.tsx'

const TONES = {
  active: 'good',
  paused: 'warn',
  failing: 'warn',
  retrying: 'warn',
  blocked: 'bad',
  suspended: 'bad',
  unknown: 'idle',
} as const

export function WebhookState({ webhook }: { readonly webhook: Webhook }) {
  const state = stateOf(webhook)
  return <State tone={TONES[state]}>{state === 'suspended' ? `failing, suspended for ${span(suspendedMsOf(webhook))}` : state}</State>
}

const COLUMNS: readonly Column<Webhook>[] = [
  {
    title: 'Webhook',
    isWide: true,
    value: ({ subscription }) => subscription?.name,
    cell: ({ subscription }) => <a href={hrefOf(['webhooks', subscription?.name ?? ''])}>{subscription?.name}</a>,
  },
  {
    title: 'Topic',
    value: ({ subscription }) => subscription?.topic,
    cell: ({ subscription }) => <a href={hrefOf(['topics', subscription?.topic ?? ''])}>{subscription?.topic}</a>,
  },
  {
    title: 'URL',
    value: ({ subscription }) => subscription?.url,
    cell: ({ subscription }) => <code class="cut">{subscription?.url}</code>,
  },
  { title: 'State', value: stateOf, cell: (webhook) => <WebhookState webhook={webhook} /> },
  { title: 'Backlog', isNumber: true, value: ({ backlog }) => backlog, cell: ({ backlog }) => lagText(backlog) },
  {
    title: 'Delivered',
    isNumber: true,
    value: (webhook) => sumOf(webhook, ({ delivered }) => delivered),
    cell: (webhook) => count(sumOf(webhook, ({ delivered }) => delivered)),
  },
  {
    title: 'Failed',
    isNumber: true,
    value: (webhook) => sumOf(webhook, ({ failed }) => failed),
    cell: (webhook) => count(sumOf(webhook, ({ failed }) => failed)),
  },
]

export function WebhooksPage({ route }: { readonly route: Route }) {
  const { value, error } = useLoaded((signal) => loadWebhooks(signal), [])
  const { canChange } = usePermissions()
  const [isCreating, setCreating] = useState(false)
  const [secret, setSecret] = useState('')
  const searchText = route.query.get('q') ?? ''
  return (
    <>
      <Head title="Webhooks">
        <Filter label="Find a webhook" value={searchText} />
        {canChange('read', 'topic') && (
          <button type="button" class="primary" onClick={() => setCreating(true)}>
            New webhook …
          </button>
        )}
      </Head>
      <Problem error={error} />
      {secret !== '' && <Secret label="Signing secret" value={secret} onClose={() => setSecret('')} />}
      {value === undefined ? (
        error === undefined && <Loading />
      ) : (
        <Table
          label="Webhooks"
          columns={COLUMNS}
          rows={value.filter(({ subscription }) => matches(`${subscription?.name} ${subscription?.url}`, searchText))}
          keyOf={({ subscription }) => subscription?.name ?? ''}
          empty={searchText === '' ? 'No webhooks yet.' : `No webhook matches “${searchText}”.`}
        />
      )}
      {isCreating && <NewWebhook onClose={() => setCreating(false)} onSecret={setSecret} />}
    </>
  )
}
