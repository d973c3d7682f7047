/** The list of workflows, and the runs of one. */
import { useState } from 'preact/hooks'
import type { WorkflowSummary } from '../../protocol/gen/tidemark/v1/workflows.ts'
import type { RunState } from '../../protocol/workflows/runs.ts'
import type { RunSummary } from '../../protocol/workflows/views.ts'
import { call, type Json } from '../api/call.ts'
import { useLoaded } from '../api/use-loaded.ts'
import { listRuns } from '../api/workflows.ts'
import { TextField } from '../parts/field.tsx'
import { Filter, matches } from '../parts/filter.tsx'
import { count, numberOf, span, timeInSeconds } from '../parts/format.ts'
import { Head, Loading, Problem, State, Tabs } from '../parts/notices.tsx'
import { PagedTable } from '../parts/paged-table.tsx'
import { go, hrefOf, type Route } from '../parts/route.ts'
import { hrefOfRun, RunLabel, waitText } from '../parts/run-state.tsx'
import { type Column, Table } from '../parts/table.tsx'

type Workflow = Json<WorkflowSummary>

const TITLES: Readonly<Record<RunState, string>> = {
  waiting: 'Waiting',
  running: 'Running',
  suspended: 'Suspended',
  completed: 'Completed',
  failed: 'Failed',
  cancelled: 'Cancelled',
  'undo-failed': 'Undo failed',
}

const WORKFLOW_COLUMNS: readonly Column<Workflow>[] = [
  { title: 'Workflow', isWide: true, value: ({ name }) => name, cell: ({ name }) => <a href={hrefOf(['workflows', name])}>{name}</a> },
  ...Object.entries(TITLES).map(
    ([state, title]): Column<Workflow> => ({
      ...{ title, isNumber: true, value: ({ runs }) => numberOf(runs[state]) },
      cell: ({ runs }) => count(runs[state]),
    }),
  ),
  { title: 'Needs', value: needsOf, cell: (one) => needsOf(one) && <State tone="warn">{needsOf(one)}</State> },
]

function needsOf({ unservedVersions, unresolved }: Workflow): string {
  const versions = unservedVersions.map(numberOf).filter((version) => version > 0)
  if (unservedVersions.length > 0) return versions.length === 0 ? 'a worker' : `a worker of version ${versions.join(' and ')}`
  return numberOf(unresolved) > 0 ? 'failed runs retried or cancelled' : ''
}

export function WorkflowsPage({ route }: { readonly route: Route }) {
  const { value, error } = useLoaded((signal) => call('Workflows', 'describeWorkflows', {}, { signal }), [])
  const searchText = route.query.get('q') ?? ''
  return (
    <>
      <Head title="Workflows">
        <Filter label="Find a workflow" value={searchText} />
      </Head>
      <Problem error={error} />
      {value === undefined ? (
        error === undefined && <Loading />
      ) : (
        <Table
          label="Workflows"
          columns={WORKFLOW_COLUMNS}
          rows={value.workflows.filter(({ name }) => matches(name, searchText))}
          keyOf={({ name }) => name}
          empty={searchText === '' ? 'No workflows yet. The first worker or run creates one.' : `No workflow matches “${searchText}”.`}
        />
      )}
    </>
  )
}

export function WorkflowPage({ workflow, route }: { readonly workflow: string; readonly route: Route }) {
  const { value, error } = useLoaded((signal) => call('Workflows', 'describeWorkflows', { workflow }, { signal }), [workflow])
  const [id, setId] = useState('')
  const [summary, state] = [value?.workflows[0], route.query.get('state') ?? '']
  const tabs = Object.entries({ '': 'All', ...TITLES }).map(([name, title]) => ({
    name,
    title: name === '' || summary === undefined ? title : `${title} (${count(summary.runs[name])})`,
    href: hrefOf(['workflows', workflow], { state: name }),
  }))
  const find = (event: Event): void => {
    event.preventDefault()
    if (id !== '') go(hrefOfRun({ workflow, id }))
  }
  return (
    <>
      <Head title={workflow} />
      <Problem error={error} />
      {summary !== undefined && needsOf(summary) !== '' && (
        <p class="notice warn" role="status">
          <b>This workflow needs {needsOf(summary)}.</b>{' '}
          {summary.unservedVersions.length > 0 && `Its oldest run has been waiting for ${span(summary.oldestWaitingMs)}.`}
        </p>
      )}
      <form class="bar lookup" onSubmit={find}>
        <TextField label="Run id" value={id} onValue={setId} />
        <button type="submit">Show</button>
      </form>
      <Tabs tabs={tabs} current={state} />
      {summary !== undefined && (
        <PagedTable
          key={state}
          label="Runs"
          columns={runColumnsOf(workflow)}
          load={(cursor, signal) => listRuns(workflow, state, cursor, signal)}
          keyOf={(run) => run.id}
          empty={state === '' ? 'No runs.' : 'No run is in this state.'}
        />
      )}
    </>
  )
}

function runColumnsOf(workflow: string): Column<RunSummary>[] {
  return [
    { title: 'Run', value: ({ id }) => id, cell: ({ id }) => <a href={hrefOfRun({ workflow, id })}>{id}</a> },
    { title: 'State', value: ({ state }) => state, cell: ({ state }) => <RunLabel state={state} /> },
    { title: 'Version', isNumber: true, value: ({ version }) => version || undefined },
    { title: 'Started', value: ({ startedAt }) => startedAt, cell: ({ startedAt }) => timeInSeconds(startedAt) },
    {
      title: 'Details',
      isWide: true,
      value: (run) => run.reason || run.warning || [...run.runningSteps, ...run.waitingFor.map(waitText)].join(', '),
    },
  ]
}
