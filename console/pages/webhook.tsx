/** The page of one webhook: its delivery state and the results of its latest requests. */
import { useState } from 'preact/hooks'
import { usePermissions } from '../api/session.ts'
import { useLoaded } from '../api/use-loaded.ts'
import { attemptsOf, loadWebhooks, sumOf, type Webhook } from '../api/webhooks.ts'
import { count, numberOf, span, time } from '../parts/format.ts'
import { Figure, Head, Loading, Problem, State } from '../parts/notices.tsx'
import { hrefOf } from '../parts/route.ts'
import { Secret } from '../parts/secret.tsx'
import { type Column, Table } from '../parts/table.tsx'
import { lagText } from './routes.tsx'
import { WebhookChanges } from './webhook-changes.tsx'
import { WebhookState } from './webhooks.tsx'

type Attempt = ReturnType<typeof attemptsOf>[number]

const ATTEMPTS: readonly Column<Attempt>[] = [
  { title: 'Sent', value: ({ timeMs }) => numberOf(timeMs), cell: ({ timeMs }) => time(timeMs) },
  { title: 'Partition', isNumber: true, value: ({ partition }) => numberOf(partition) },
  { title: 'Offset', isNumber: true, value: ({ offset }) => numberOf(offset), cell: ({ offset }) => count(offset) },
  { title: 'Attempt', isNumber: true, value: ({ attempt }) => numberOf(attempt) },
  { title: 'Duration', isNumber: true, value: ({ tookMs }) => numberOf(tookMs), cell: ({ tookMs }) => span(tookMs) },
  {
    title: 'Response',
    isWide: true,
    value: ({ problem }) => problem,
    cell: ({ problem, status }) => (problem === '' ? <State tone="good">{status}</State> : <State tone="bad">{problem}</State>),
  },
]

export function WebhookPage({ name }: { readonly name: string }) {
  const { value, error } = useLoaded(async (signal) => (await loadWebhooks(signal, name))[0], [name], 2000)
  const { canChange } = usePermissions({ group: name })
  const [secret, setSecret] = useState('')
  if (value?.subscription === undefined) return error === undefined ? <Loading /> : <Problem error={error} />
  const { subscription, paused, trouble, nodes, backlog, retrying } = value
  const attempts = attemptsOf(value)
  return (
    <>
      <Head title={name}>
        {canChange('read', 'group') && (
          <WebhookChanges
            subscription={subscription}
            isPaused={paused}
            isFailing={retrying !== 0 || Boolean(attempts[0]?.problem)}
            onSecret={setSecret}
          />
        )}
      </Head>
      <Problem error={error} />
      {[trouble, ...nodes.map((node) => node.trouble)].filter(Boolean).map((text) => (
        <p key={text} class="notice bad">
          {text}
        </p>
      ))}
      {secret !== '' && <Secret label="Signing secret" value={secret} onClose={() => setSecret('')} />}
      <dl class="figures">
        <Figure label="State">
          <WebhookState webhook={value} />
        </Figure>
        <Figure label="Backlog">{lagText(backlog)}</Figure>
        <Figure label="Waiting for a retry">{lagText(retrying)}</Figure>
        <Figure label="Delivered">{count(sumOf(value, ({ delivered }) => delivered))}</Figure>
        <Figure label="Failed">{count(sumOf(value, ({ failed }) => failed))}</Figure>
        <Figure label="Dead-lettered">{count(sumOf(value, ({ givenUp }) => givenUp))}</Figure>
        <Figure label="Filtered out">{count(sumOf(value, ({ passedOver }) => passedOver))}</Figure>
      </dl>
      <About webhook={value} />
      <h2>Latest requests</h2>
      <Table
        label="Latest requests"
        columns={ATTEMPTS}
        rows={attempts}
        keyOf={({ timeMs, partition, offset }) => `${timeMs} ${partition} ${offset}`}
        empty="No requests since the nodes started."
      />
    </>
  )
}

function About({ webhook: { subscription, owner } }: { readonly webhook: Webhook }) {
  const { name = '', topic = '', url, filter = [], headers = {} } = subscription ?? {}
  return (
    <p>
      Sends the records of <a href={hrefOf(['topics', topic])}>{topic}</a> to <code>{url}</code>
      {filter.length > 0 && (
        <>
          {' '}
          if they match <code>{filter.join(', ')}</code>
        </>
      )}
      {Object.keys(headers).length > 0 && `, with the headers ${Object.keys(headers).join(', ')}`}, using the permissions of {owner}.{' '}
      <a href={hrefOf(['queues', topic, name])}>Backlog and dead letters</a>
    </p>
  )
}
