/** The list of mirrors, with their state and lag. */
import { loadMirrors, type Mirror } from '../api/mirrors.ts'
import { useLoaded } from '../api/use-loaded.ts'
import { count, numberOf, span } from '../parts/format.ts'
import { Head, Loading, Problem, State, type Tone } from '../parts/notices.tsx'
import { hrefOf } from '../parts/route.ts'
import { type Column, Table } from '../parts/table.tsx'
import { lagText } from './routes.tsx'

const TONES: Readonly<Record<string, Tone>> = { running: 'good', copying: 'good', paused: 'warn', retrying: 'warn', promoted: 'idle' }

export function MirrorState({ state }: { readonly state: string }) {
  return <State tone={TONES[state] ?? 'bad'}>{state}</State>
}

type Progress = Pick<Mirror, 'state' | 'lag' | 'lagMs'>

/** Only a copy that is running knows the end of its source. A promoted one has no source. */
export function mirrorLagText({ state, lag }: Progress): string {
  if (state === 'promoted') return '–'
  if (state === 'running' || state === 'copying') return lagText(lag)
  return numberOf(lag) === 0 ? 'unknown' : `at least ${count(lag)}`
}

export function lagTimeText({ state, lagMs }: Progress): string {
  return state === 'promoted' ? '–' : span(lagMs)
}

export function remainingText({ state, lag, remainingMs }: Mirror): string {
  if (state === 'promoted') return '–'
  if (state !== 'running' || remainingMs === undefined) return 'unknown'
  return numberOf(lag) === 0 ? 'caught up' : span(remainingMs)
}

/** The columns that mirrors and their partitions share. */
export const PROGRESS_COLUMNS: readonly Column<Progress>[] = [
  { title: 'State', value: ({ state }) => state, cell: ({ state }) => <MirrorState state={state} /> },
  { title: 'Lag', isNumber: true, value: ({ lag }) => numberOf(lag), cell: mirrorLagText },
  { title: 'Lag time', isNumber: true, value: ({ lagMs }) => numberOf(lagMs), cell: lagTimeText },
]

const COLUMNS: readonly Column<Mirror>[] = [
  { title: 'Mirror', isWide: true, value: ({ name }) => name, cell: ({ name }) => <a href={hrefOf(['mirrors', name])}>{name}</a> },
  { title: 'Source', value: ({ settings }) => settings?.source?.brokers[0] },
  ...PROGRESS_COLUMNS,
  { title: 'Time to catch up', isNumber: true, value: ({ remainingMs }) => numberOf(remainingMs), cell: remainingText },
  { title: 'Warnings', isNumber: true, value: ({ warnings }) => warnings.length },
]

export function MirrorsPage() {
  const { value, error } = useLoaded((signal) => loadMirrors(signal), [])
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
          rows={value}
          keyOf={({ name }) => name}
          empty="No mirrors yet. To copy topics from another cluster, run “tidemark mirror create”."
        />
      )}
    </>
  )
}
