/** The list of topics, and the dialog that creates one. */
import { useState } from 'preact/hooks'
import { call, checked } from '../api/call.ts'
import { usePermissions } from '../api/session.ts'
import { type Topic, topicsOf } from '../api/topics.ts'
import { useLoaded } from '../api/use-loaded.ts'
import { Dialog } from '../parts/dialog.tsx'
import { Filter, matches } from '../parts/filter.tsx'
import { bytes, count } from '../parts/format.ts'
import { Head, Loading, Problem, State } from '../parts/notices.tsx'
import { go, hrefOf, type Route, setQuery } from '../parts/route.ts'
import { type Column, Table } from '../parts/table.tsx'

const COLUMNS: readonly Column<Topic>[] = [
  {
    title: 'Topic',
    isWide: true,
    value: ({ about }) => about.name,
    cell: ({ about }) => (
      <>
        <a href={hrefOf(['topics', about.name])}>{about.name}</a>
        {about.mirror && (
          <>
            {' '}
            <State tone="idle">mirrored</State>
          </>
        )}
      </>
    ),
  },
  { title: 'Partitions', isNumber: true, value: ({ partitions }) => partitions.length, cell: ({ partitions }) => count(partitions.length) },
  { title: 'Replicas', isNumber: true, value: ({ about }) => Number(about.replicas) },
  { title: 'Records', isNumber: true, value: ({ records }) => records, cell: ({ records }) => count(records) },
  { title: 'Size', isNumber: true, value: ({ sizeBytes }) => sizeBytes, cell: ({ sizeBytes }) => bytes(sizeBytes) },
  {
    title: 'State',
    value: ({ trouble }) => trouble ?? '',
    cell: ({ trouble }) => (trouble === undefined ? <State tone="good">in sync</State> : <State tone="bad">{trouble}</State>),
  },
]

export function TopicsPage({ route }: { readonly route: Route }) {
  const { value, error } = useLoaded(topicsOf, [])
  const { canChange } = usePermissions()
  const [isCreating, setCreating] = useState(false)
  const searchText = route.query.get('q') ?? ''
  const withInternal = route.query.has('internal')
  const rows = value?.filter(({ about }) => (withInternal || !about.internal) && matches(about.name, searchText)) ?? []
  return (
    <>
      <Head title="Topics">
        <label class="check">
          <input
            type="checkbox"
            checked={withInternal}
            onChange={({ currentTarget }) => setQuery({ internal: currentTarget.checked ? 'yes' : '' })}
          />
          Internal
        </label>
        <Filter label="Find a topic" value={searchText} />
        {canChange('create', 'cluster') && (
          <button type="button" class="primary" onClick={() => setCreating(true)}>
            New topic
          </button>
        )}
      </Head>
      <Problem error={error} />
      {value === undefined ? (
        error === undefined && <Loading />
      ) : (
        <Table
          label="Topics"
          columns={COLUMNS}
          rows={rows}
          keyOf={({ about }) => about.name}
          empty={searchText === '' ? 'No topics yet.' : `No topic matches “${searchText}”.`}
        />
      )}
      {isCreating && <NewTopic onClose={() => setCreating(false)} />}
    </>
  )
}

function NewTopic({ onClose }: { readonly onClose: () => void }) {
  const [name, setName] = useState('')
  const [partitions, setPartitions] = useState('')
  const create = async (): Promise<void> => {
    const { topics } = await call('Cluster', 'createTopics', { topics: [{ name, partitions: Number(partitions) }] })
    checked(topics[0])
    go(hrefOf(['topics', name]))
  }
  return (
    <Dialog title="New topic" action="Create" onAction={create} onClose={onClose} isDisabled={name === ''}>
      <label class="field">
        <span>Name</span>
        <input value={name} onInput={({ currentTarget }) => setName(currentTarget.value)} spellcheck={false} autocomplete="off" />
      </label>
      <label class="field">
        <span>Partitions</span>
        <input
          type="number"
          min="1"
          value={partitions}
          placeholder="cluster default"
          onInput={({ currentTarget }) => setPartitions(currentTarget.value)}
        />
      </label>
    </Dialog>
  )
}
