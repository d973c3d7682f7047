/** The list of mirrors, with their state and lag. */
import { call } from '../api/call.ts'
import type { Mirror } from '../api/mirrors.ts'
import { useLoaded } from '../api/use-loaded.ts'
import { numberOf, span } from '../parts/format.ts'
import { Head, Loading, Problem, State, type Tone } from '../parts/notices.tsx'
import { hrefOf } from '../parts/route.ts'
import { type Column, Table } from '../parts/table.tsx'
import { lagText } from './routes.tsx'

const TONES: Readonly<Record<string, Tone>> = { running: 'good', copying: 'good', paused: 'warn', retrying: 'warn', promoted: 'idle' }

export function MirrorState({ state }: { readonly state: string }) {
  return <State tone={TONES[state] ?? 'bad'}>{state}</State>
}

export function remainingText({ lag, remainingMs }: Mirror): string {
  if (remainingMs === undefined) return 'unknown'
  return numberOf(lag) === 0 ? 'caught up' : span(remainingMs)
}

/** The columns that mirrors and their partitions share. */
export const PROGRESS_COLUMNS: readonly Column<Pick<Mirror, 'state' | 'lag' | 'lagMs'>>[] = [
  { title: 'State', value: ({ state }) => state, cell: ({ state }) => <MirrorState state={state} /> },
  { title: 'Lag', isNumber: true, value: ({ lag }) => numberOf(lag), cell: ({ lag }) => lagText(lag) },
  { title: 'Lag time', isNumber: true, value: ({ lagMs }) => numberOf(lagMs), cell: ({ lagMs }) => span(lagMs) },
]

const COLUMNS: readonly Column<Mirror>[] = [
  { title: 'Mirror', isWide: true, value: ({ name }) => name, cell: ({ name }) => <a href={hrefOf(['mirrors', name])}>{name}</a> },
  { title: 'Source', value: ({ settings }) => settings?.source?.brokers[0] },
  ...PROGRESS_COLUMNS,
  { title: 'Time to catch up', isNumber: true, value: ({ remainingMs }) => numberOf(remainingMs), cell: remainingText },
  { title: 'Warnings', isNumber: true, value: ({ warnings }) => warnings.length },
]

export function MirrorsPage() {
  const { value, error } = useLoaded((signal) => call('Mirrors', 'listMirrors', {}, { signal }), [])
  return (
    <>
      <Head title="Mirrors" />
      <Problem error={error} />
      {value === undefined ? (
        error === undefined && <Loading />
      ) : (
        <Table
          label="Mirrors"
          columns={COLUMNS}
          rows={value.mirrors}
          keyOf={({ name }) => name}
          empty="No mirrors yet. To copy topics from another cluster, run “tidemark mirror create”."
        />
      )}
    </>
  )
}
