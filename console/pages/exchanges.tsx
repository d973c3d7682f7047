/** The exchanges, queues and bindings of AMQP clients. */
import { useState } from 'preact/hooks'
import { call } from '../api/call.ts'
import { usePermissions } from '../api/session.ts'
import { useLoaded } from '../api/use-loaded.ts'
import { Filter, matches } from '../parts/filter.tsx'
import { count } from '../parts/format.ts'
import { Head, Loading, Problem, Tabs } from '../parts/notices.tsx'
import { hrefOf, type Route } from '../parts/route.ts'
import { type Column, Table } from '../parts/table.tsx'
import { DeclareResource, DeleteResource, type Resource, titleOf } from './exchange-dialogs.tsx'

const TITLES = { exchange: 'Exchanges', queue: 'AMQP queues', binding: 'Bindings' } as const

const VHOST = textColumn('Virtual host', ({ vhost }) => vhost)
const SETTINGS = textColumn('Settings', settingsOf, true)

const COLUMNS: Readonly<Record<keyof typeof TITLES, readonly Column<Resource>[]>> = {
  exchange: [
    {
      ...textColumn('Exchange', ({ name }) => name, true),
      cell: ({ name }) => (
        <a href={hrefOf(['exchanges'], { tab: 'binding', q: name })} title={name}>
          {name}
        </a>
      ),
    },
    VHOST,
    { title: 'Type', value: ({ type }) => type },
    SETTINGS,
  ],
  queue: [
    {
      ...textColumn('Queue', ({ name }) => name, true),
      cell: ({ name, topic }) => (
        <span title={name}>{topic === undefined ? name : <a href={hrefOf(['queues', topic, `amqp.${topic}`])}>{name}</a>}</span>
      ),
    },
    VHOST,
    SETTINGS,
    countColumn('Ready', 'ready'),
    countColumn('Unacked', 'unacknowledged'),
    countColumn('Consumers', 'consumers'),
  ],
  binding: [
    textColumn('Source', ({ source }) => source),
    textColumn('Destination', ({ destinationType, destination }) => `${destinationType} ${destination}`, true),
    VHOST,
    textColumn('Routing key', ({ routingKey }) => routingKey),
    { ...SETTINGS, title: 'Arguments' },
  ],
}

export function ExchangesPage({ route }: { readonly route: Route }) {
  const tab = route.query.get('tab')
  const kind = tab === 'queue' || tab === 'binding' ? tab : 'exchange'
  const searchText = route.query.get('q') ?? ''
  const counts = kind === 'queue'
  const { value, error } = useLoaded((signal) => call('Amqp', 'listAmqp', { counts, texts: true }, { signal }), [counts])
  const { canChange } = usePermissions()
  const [isCreating, setCreating] = useState(false)
  const [deleted, setDeleted] = useState<Resource>()
  const actions: Column<Resource> = {
    title: 'Actions',
    value: () => undefined,
    cell: (one) =>
      one.exclusive !== true && (
        <button type="button" class="small" aria-label={`Delete ${titleOf(one)}`} onClick={() => setDeleted(one)}>
          Delete …
        </button>
      ),
  }
  const tabs = Object.entries(TITLES).map(([name, title]) => ({ name, title, href: hrefOf(['exchanges'], { tab: name, q: searchText }) }))
  return (
    <>
      <Head title="Exchanges">
        <Filter label="Find by name" value={searchText} />
        {(kind === 'binding' ? canChange('write', 'topic') : canChange('create', 'topic') || canChange('create', 'cluster')) && (
          <button type="button" class="primary" onClick={() => setCreating(true)}>
            New {kind} …
          </button>
        )}
      </Head>
      <Tabs tabs={tabs} current={kind} />
      <Problem error={error} />
      {value === undefined ? (
        error === undefined && <Loading />
      ) : (
        <Table
          key={kind}
          label={TITLES[kind]}
          columns={[...COLUMNS[kind], ...(canChange(kind === 'binding' ? 'write' : 'delete', 'topic') ? [actions] : [])]}
          rows={value.resources.filter((one) => one.kind === kind && matches(namesOf(one).join(' '), searchText))}
          keyOf={(one) => JSON.stringify([...namesOf(one), one.destinationType, one.arguments])}
          empty={searchText === '' ? `No ${kind}s yet. AMQP clients usually declare their own.` : `No ${kind} matches “${searchText}”.`}
        />
      )}
      {isCreating && <DeclareResource kind={kind} onClose={() => setCreating(false)} />}
      {deleted !== undefined && <DeleteResource resource={deleted} onClose={() => setDeleted(undefined)} />}
    </>
  )
}

function namesOf({ vhost, name, source, destination, routingKey }: Resource): (string | undefined)[] {
  return [vhost, name, source, destination, routingKey]
}

function settingsOf({ exclusive, durable, autoDelete, internal, argumentsText }: Resource): string {
  const flags = [exclusive ? 'exclusive' : durable === false && 'transient', autoDelete && 'auto-delete', internal && 'internal']
  return [...flags, argumentsText].filter(Boolean).join(', ')
}

function textColumn(title: string, value: (resource: Resource) => string | undefined, isWide = false): Column<Resource> {
  const cell = (one: Resource) => (
    <span class={isWide ? undefined : 'cut'} title={value(one)}>
      {value(one)}
    </span>
  )
  return { title, isWide, value, cell }
}

function countColumn(title: string, field: 'ready' | 'unacknowledged' | 'consumers'): Column<Resource> {
  return {
    title,
    isNumber: true,
    value: (one) => Number(one[field] ?? -1),
    cell: (one) => (one[field] === undefined ? 'unknown' : count(one[field])),
  }
}
