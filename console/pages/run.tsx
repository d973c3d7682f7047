/** One run of a workflow: its state, its values and its timeline. */
import type { RunWait } from '../../protocol/workflows/views.ts'
import { placeOfJob } from '../api/job-ids.ts'
import { useLoaded } from '../api/use-loaded.ts'
import { historyOf, type Run, type RunName, type Step, statusOf } from '../api/workflows.ts'
import { shortOf } from '../parts/content.ts'
import { Block, Facts, Stack } from '../parts/facts.tsx'
import { preciseSpan, time, timeInSeconds } from '../parts/format.ts'
import { Head, Loading, Problem } from '../parts/notices.tsx'
import { hrefOf, parseRoute, type Route } from '../parts/route.ts'
import { hrefOfRun, RunLabel, waitText } from '../parts/run-state.tsx'
import { type Column, Table } from '../parts/table.tsx'
import { RunActions } from './run-actions.tsx'

const COLUMNS: readonly Column<Step>[] = [
  {
    title: 'Step',
    value: ({ name, kind }) => name || kind,
    cell: ({ name, kind, index }) => <a href={hrefOf(parseRoute(location.hash).path, { step: index })}>{name || kind}</a>,
  },
  { title: 'Kind', value: ({ kind }) => kind },
  { title: 'State', value: ({ state }) => state, cell: ({ state }) => <RunLabel state={state} /> },
  { title: 'Attempts', isNumber: true, value: ({ attempts }) => attempts || undefined },
  { title: 'Started', value: ({ startedAt }) => startedAt, cell: ({ startedAt }) => time(startedAt) },
  {
    title: 'Duration',
    isNumber: true,
    value: ({ duration }) => duration,
    cell: ({ duration }) => (duration === undefined ? '–' : preciseSpan(duration)),
  },
  { title: 'Result or error', isWide: true, value: outcomeOf },
]

function outcomeOf({ state, result, errors, wait }: Step): string | undefined {
  if (state === 'waiting' && wait !== undefined) return `waits for ${waitText(wait)}`
  return state === 'completed' ? result && shortOf(result) : errors.at(-1)?.reason
}

export function RunPage({ name, route }: { readonly name: RunName; readonly route: Route }) {
  const { value: run, error } = useLoaded((signal) => statusOf(name, signal), [name], 1000)
  const history = useLoaded((signal) => historyOf(name, signal), [name], run?.canCancel === false && !run.undoing ? 0 : 2000)
  const selected = history.value?.[Number(route.query.get('step') ?? -1)]
  return (
    <>
      <Head
        title={
          <>
            <a href={hrefOf(['workflows', name.workflow])}>{name.workflow}</a> {name.id}
          </>
        }
      >
        {run !== undefined && <RunActions name={name} run={run} />}
      </Head>
      <Problem error={error ?? history.error} />
      {run === undefined ? error === undefined && <Loading /> : <Overview run={run} />}
      {history.value !== undefined && (
        <>
          <h2>Timeline</h2>
          <Table label="Timeline" columns={COLUMNS} rows={history.value} keyOf={({ index }) => index} empty="No step has ended yet." />
        </>
      )}
      {selected !== undefined && <StepDetails key={selected.index} step={selected} />}
    </>
  )
}

function Overview({ run }: { readonly run: Run }) {
  const { state, parent, waitingFor, waitCount } = run
  const facts = {
    State: (
      <>
        <RunLabel state={state} /> {run.undoing ? 'undoing its steps' : run.undone && 'its steps were undone'}
      </>
    ),
    Version: run.version > 0 && run.version,
    Started: timeInSeconds(run.startedAt),
    Changed: timeInSeconds(run.changedAt),
    Parent: parent && <a href={hrefOfRun(parent)}>{`${parent.workflow} ${parent.id}, step ${parent.step}`}</a>,
    Running: run.runningSteps.join(', '),
    'Waits for': waitCount > 0 && [
      ...waitingFor.map((wait) => <Wait key={wait.name} wait={wait} />),
      waitCount > waitingFor.length && `and ${waitCount - waitingFor.length} more`,
    ],
    'Unconsumed events': run.pendingEvents.join(', '),
    Reason: run.reason,
  }
  return (
    <section aria-label="Run" class="job">
      <div>
        {run.warning !== undefined && <p class="notice warn">The run is waiting, but {run.warning}.</p>}
        <Facts facts={facts} />
      </div>
      <div>
        {run.input && <Block label="Input" content={run.input} />}
        {run.result && <Block label="Result" content={run.result} />}
      </div>
      <Stack text={run.stack} />
    </section>
  )
}

function Wait({ wait }: { readonly wait: RunWait }) {
  const { job: id = '', child } = wait
  const job = placeOfJob(id)
  const href = child ? hrefOfRun(child) : job && hrefOf(['queues', job.topic, job.group], { tab: 'job', id })
  return <div>{href === undefined ? waitText(wait) : <a href={href}>{waitText(wait)}</a>}</div>
}

function reveal(element: HTMLElement | null): void {
  element?.scrollIntoView({ block: 'nearest' })
}

function StepDetails({ step: { name, kind, result, errors, stack, wait } }: { readonly step: Step }) {
  const failures = errors.toReversed().map(({ attempt, failedAt, reason }) => [`Attempt ${attempt}, ${timeInSeconds(failedAt)}`, reason])
  return (
    <section aria-label="Step" class="job" ref={reveal}>
      <div>
        <h2>{name || kind}</h2>
        <Facts facts={{ Wait: wait && <Wait wait={wait} />, ...Object.fromEntries(failures) }} />
      </div>
      <div>{result && <Block label="Value" content={result} />}</div>
      <Stack text={stack} />
    </section>
  )
}
