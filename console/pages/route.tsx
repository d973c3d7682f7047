/** The page of one route: its progress in each partition, and the buttons that change it. */
import { useState } from 'preact/hooks'
import { call } from '../api/call.ts'
import { lagOf, type TopicRoute } from '../api/routes.ts'
import { usePermissions } from '../api/session.ts'
import { useLoaded } from '../api/use-loaded.ts'
import { useRecheck } from '../api/use-recheck.ts'
import { Dialog } from '../parts/dialog.tsx'
import { conditionsOf, FilterField } from '../parts/field.tsx'
import { count, numberOf } from '../parts/format.ts'
import { Figure, Head, Loading, Problem } from '../parts/notices.tsx'
import { go, hrefOf } from '../parts/route.ts'
import { type Column, Table } from '../parts/table.tsx'
import { lagText, RouteState, totalText } from './routes.tsx'

const PARTITIONS: readonly Column<TopicRoute['partitions'][number]>[] = [
  { title: 'Partition', isNumber: true, value: ({ partition }) => numberOf(partition) },
  { title: 'Offset', isNumber: true, value: ({ offset }) => numberOf(offset), cell: ({ offset }) => count(offset) },
  { title: 'Lag', isNumber: true, value: ({ lag }) => numberOf(lag ?? 0), cell: ({ lag }) => lagText(lag) },
  { title: 'Copied', isNumber: true, value: ({ copied }) => numberOf(copied), cell: ({ copied }) => count(copied) },
  { title: 'Error', isWide: true, value: ({ error }) => error },
]

async function loadRoute(name: string, signal: AbortSignal): Promise<TopicRoute> {
  // The node returns an error for an unknown name, so the list has an element.
  return (await call('Routes', 'listRoutes', { name }, { signal })).routes[0] as TopicRoute
}

export function RoutePage({ name }: { readonly name: string }) {
  const { value: route, error } = useLoaded((signal) => loadRoute(name, signal), [name], 2000)
  const { canChange } = usePermissions({ group: name })
  const [change, setChange] = useState<Change>()
  if (route === undefined) return error === undefined ? <Loading /> : <Problem error={error} />
  const { source, target, filter, owner } = route
  const changes: readonly Change[] = canChange('read', 'group') ? [route.paused ? 'Resume' : 'Pause', 'Edit', 'Delete'] : []
  return (
    <>
      <Head title={name}>
        {changes.map((one) => (
          <button key={one} type="button" class={one === 'Resume' ? 'primary' : ''} onClick={() => setChange(one)}>
            {one} …
          </button>
        ))}
      </Head>
      <Problem error={error} />
      {route.error !== '' && <p class="notice bad">{route.error}</p>}
      {route.warnings.map((warning) => (
        <p key={warning} class="notice warn">
          {warning}
        </p>
      ))}
      <dl class="figures">
        <Figure label="State">
          <RouteState route={route} />
        </Figure>
        <Figure label="Lag">{lagText(lagOf(route))}</Figure>
        <Figure label="Copied">{totalText(route, 'copied')}</Figure>
        <Figure label="Filtered out">{totalText(route, 'filtered')}</Figure>
        <Figure label="Lost to retention">{totalText(route, 'lost')}</Figure>
      </dl>
      <p>
        Copies the records of <a href={hrefOf(['topics', source])}>{source}</a> to <a href={hrefOf(['topics', target])}>{target}</a>
        {filter.length > 0 && (
          <>
            {' '}
            if they match <code>{filter.join(', ')}</code>
          </>
        )}
        , using the permissions of {owner}. <a href={hrefOf(['groups', name])}>Offsets and lag history</a>
      </p>
      <h2>Source partitions</h2>
      <Table
        label="Source partitions"
        columns={PARTITIONS}
        rows={route.partitions}
        keyOf={({ partition }) => String(partition)}
        empty="The progress is not available."
      />
      {change !== undefined && <ChangeDialog route={route} change={change} onClose={() => setChange(undefined)} />}
    </>
  )
}

type Change = 'Pause' | 'Resume' | 'Edit' | 'Delete'

interface ChangeProps {
  readonly route: TopicRoute
  readonly change: Change
  readonly onClose: () => void
}

function ChangeDialog({ route, change, onClose }: ChangeProps) {
  const { name } = route
  const [initialFilter] = useState(route.filter.join('\n'))
  const [filter, setFilter] = useState(initialFilter)
  const [takeOwnership, setTakeOwnership] = useState(false)
  const recheck = useRecheck(route, ['source', 'target'], (signal) => loadRoute(name, signal))
  const common = { title: `${change} ${name}`, action: change, onClose }
  switch (change) {
    case 'Pause':
      return (
        <Dialog {...common} onAction={() => call('Routes', 'pauseRoute', { name })}>
          <p>No records are copied until the route is resumed. By default, retention of the source topic waits for it.</p>
        </Dialog>
      )
    case 'Resume':
      return (
        <Dialog {...common} onAction={() => call('Routes', 'resumeRoute', { name })}>
          <p>The route continues from where it was paused.</p>
        </Dialog>
      )
    case 'Edit': {
      const changed = filter !== initialFilter && { filter: { conditions: conditionsOf(filter) } }
      const save = () => call('Routes', 'updateRoute', { name, ...changed, takeOwnership })
      return (
        <Dialog {...common} action="Save" onAction={save}>
          <FilterField value={filter} onValue={setFilter} />
          <label class="check">
            <input type="checkbox" checked={takeOwnership} onChange={({ currentTarget }) => setTakeOwnership(currentTarget.checked)} /> Use
            my permissions from now on
          </label>
          <p>The filter applies to the records that the route has not read yet.</p>
        </Dialog>
      )
    }
    case 'Delete': {
      const remove = async (): Promise<void> => {
        await recheck()
        await call('Routes', 'deleteRoute', { name })
        go(hrefOf(['routes']))
      }
      return (
        <Dialog {...common} onAction={remove} isDangerous confirmName={name}>
          <p>The route and its position are deleted. The copied records remain in {route.target}.</p>
        </Dialog>
      )
    }
  }
}
