/** The list of webhooks, with their topic, URL and delivery state. */
import { useState } from 'preact/hooks'
import type { PushDescription } from '../../protocol/gen/tidemark/v1/push.ts'
import { call, type Json } from '../api/call.ts'
import { clusterNow } from '../api/clock.ts'
import { usePermissions } from '../api/session.ts'
import { useLoaded } from '../api/use-loaded.ts'
import { Filter, matches } from '../parts/filter.tsx'
import { count, numberOf, span } from '../parts/format.ts'
import { Head, Loading, Problem, State } from '../parts/notices.tsx'
import { hrefOf, type Route } from '../parts/route.ts'
import { Secret } from '../parts/secret.tsx'
import { type Column, Table } from '../parts/table.tsx'
import { WebhookDialog } from './webhook-dialog.tsx'

export type Webhook = Json<PushDescription>

export function sumOf({ nodes }: Webhook, read: (node: Webhook['nodes'][number]) => number | string): number {
  return nodes.reduce((sum, node) => sum + numberOf(read(node)), 0)
}

/** Returns the latest HTTP requests that the nodes have sent for a webhook, the newest first. */
export function attemptsOf({ nodes }: Webhook): Webhook['nodes'][number]['attempts'] {
  return nodes.flatMap(({ attempts }) => attempts).sort((a, b) => numberOf(b.timeMs) - numberOf(a.timeMs))
}

export function WebhookState({ webhook }: { readonly webhook: Webhook }) {
  const trouble = webhook.trouble || webhook.nodes.find((node) => node.trouble !== '')?.trouble
  const heldMs = Math.max(0, ...webhook.nodes.map(({ heldUntilMs }) => numberOf(heldUntilMs))) - clusterNow()
  if (webhook.paused) return <State tone="warn">paused</State>
  if (trouble) return <State tone="bad">blocked</State>
  if (heldMs > 0) return <State tone="bad">failing, suspended for {span(heldMs)}</State>
  return attemptsOf(webhook)[0]?.problem ? <State tone="warn">failing</State> : <State tone="good">active</State>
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
  { title: 'State', value: ({ paused }) => (paused ? 'paused' : 'active'), cell: (webhook) => <WebhookState webhook={webhook} /> },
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
  const { value, error, reload } = useLoaded((signal) => call('Push', 'listSubscriptions', {}, { signal }), [])
  const { canChange } = usePermissions()
  const [isCreating, setCreating] = useState(false)
  const [secret, setSecret] = useState('')
  const searchText = route.query.get('q') ?? ''
  const created = (made: string): void => {
    setSecret(made)
    reload()
  }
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
          rows={value.subscriptions.filter(({ subscription }) => matches(`${subscription?.name} ${subscription?.url}`, searchText))}
          keyOf={({ subscription }) => subscription?.name ?? ''}
          empty={searchText === '' ? 'No webhooks yet.' : `No webhook matches “${searchText}”.`}
        />
      )}
      {isCreating && <WebhookDialog onClose={() => setCreating(false)} onDone={created} />}
    </>
  )
}
