/** The list of routes, with their topics, state and lag. */
import { useState } from 'preact/hooks'
import { CallError, call } from '../api/call.ts'
import { lagOf, stateOf, type TopicRoute, totalOf } from '../api/routes.ts'
import { usePermissions } from '../api/session.ts'
import { useLoaded } from '../api/use-loaded.ts'
import { Dialog } from '../parts/dialog.tsx'
import { conditionsOf, FilterField, TextField } from '../parts/field.tsx'
import { Filter, matches } from '../parts/filter.tsx'
import { count } from '../parts/format.ts'
import { Head, Loading, Problem, State } from '../parts/notices.tsx'
import { go, hrefOf, type Route } from '../parts/route.ts'
import { type Column, Table } from '../parts/table.tsx'

const TONES = { running: 'good', paused: 'warn', blocked: 'bad' } as const

export function RouteState({ route }: { readonly route: TopicRoute }) {
  return <State tone={TONES[stateOf(route)]}>{stateOf(route)}</State>
}

export function lagText(lag: number | string | undefined): string {
  return lag === undefined ? 'unknown' : count(lag)
}

export function totalText(route: TopicRoute, field: 'copied' | 'filtered' | 'lost'): string {
  return route.partitions.length === 0 ? 'unknown' : count(totalOf(route, field))
}

const COLUMNS: readonly Column<TopicRoute>[] = [
  { title: 'Route', isWide: true, value: ({ name }) => name, cell: ({ name }) => <a href={hrefOf(['routes', name])}>{name}</a> },
  { title: 'From', value: ({ source }) => source, cell: ({ source }) => <a href={hrefOf(['topics', source])}>{source}</a> },
  { title: 'To', value: ({ target }) => target, cell: ({ target }) => <a href={hrefOf(['topics', target])}>{target}</a> },
  { title: 'Filter', value: ({ filter }) => filter.join(), cell: ({ filter }) => <code class="cut">{filter.join(', ')}</code> },
  { title: 'State', value: stateOf, cell: (route) => <RouteState route={route} /> },
  { title: 'Lag', isNumber: true, value: lagOf, cell: (route) => lagText(lagOf(route)) },
  { title: 'Copied', isNumber: true, value: (route) => totalOf(route, 'copied'), cell: (route) => totalText(route, 'copied') },
]

export function RoutesPage({ route }: { readonly route: Route }) {
  const { value, error } = useLoaded((signal) => call('Routes', 'listRoutes', {}, { signal }), [])
  const { canChange } = usePermissions()
  const [isCreating, setCreating] = useState(false)
  const searchText = route.query.get('q') ?? ''
  return (
    <>
      <Head title="Routes">
        <Filter label="Find a route" value={searchText} />
        {canChange('write', 'topic') && (
          <button type="button" class="primary" onClick={() => setCreating(true)}>
            New route …
          </button>
        )}
      </Head>
      <Problem error={error} />
      {value === undefined ? (
        error === undefined && <Loading />
      ) : (
        <Table
          label="Routes"
          columns={COLUMNS}
          rows={value.routes.filter(({ name, source, target }) => matches(`${name} ${source} ${target}`, searchText))}
          keyOf={({ name }) => name}
          empty={searchText === '' ? 'No routes yet.' : `No route matches “${searchText}”.`}
        />
      )}
      {isCreating && <NewRoute onClose={() => setCreating(false)} />}
    </>
  )
}

function NewRoute({ onClose }: { readonly onClose: () => void }) {
  const [name, setName] = useState('')
  const [source, setSource] = useState('')
  const [target, setTarget] = useState('')
  const [filter, setFilter] = useState('')
  const [fromStart, setFromStart] = useState(false)
  const create = async (): Promise<void> => {
    const { created } = await call('Routes', 'createRoute', { name, source, target, filter: conditionsOf(filter), fromStart })
    if (!created) throw new CallError('ROUTE_ALREADY_EXISTS', `route ${name} already exists`, 'failed')
    go(hrefOf(['routes', name]))
  }
  return (
    <Dialog title="New route" action="Create" onAction={create} onClose={onClose} isDisabled={[name, source, target].includes('')}>
      <TextField label="Name" value={name} onValue={setName} />
      <div class="row">
        <TextField label="Source topic" value={source} onValue={setSource} />
        <TextField label="Target topic" value={target} onValue={setTarget} />
      </div>
      <FilterField value={filter} onValue={setFilter} />
      <label class="check">
        <input type="checkbox" checked={fromStart} onChange={({ currentTarget }) => setFromStart(currentTarget.checked)} /> Also copy the
        existing records
      </label>
      <p>
        Each matching record is copied exactly once, using your permissions. Between two compacted topics, that includes the existing
        records.
      </p>
    </Dialog>
  )
}
