/** Undoes a run that has failed or was cancelled: cancels its calls, and runs the undo functions of its steps, newest first. */
import { TidemarkError } from '../../protocol/errors.ts'
import { JobState } from '../../protocol/gen/tidemark/v1/jobs.ts'
import type { RunEnded, RunFailure, WaitOpened } from '../../protocol/gen/tidemark/v1/journals.ts'
import { parseJobId } from '../../protocol/jobs/job-ids.ts'
import { entryOf } from '../../protocol/journals/entries.ts'
import { endOf, failureOf } from '../../protocol/workflows/runs.ts'
import type { ClusterClient } from '../cluster-client.ts'
import type { Plan, RetryPolicy } from './operation.ts'
import { byOrder, CANCEL_PREFIX, type Outcome, UNDO_PREFIX } from './replay.ts'
import { recorded } from './step-failed.ts'
import type { Steps } from './steps.ts'

/** How soon a job is cancelled after the attempt that was spared has failed. */
const RUNNING_POLL_MS = 1000

const GONE = ['UNKNOWN_RUN', 'UNKNOWN_JOB', 'UNKNOWN_TOPIC']

/** The completed steps that were recorded with an undo, but for which the function has provided none. */
export function missingUndos({ replay, all }: Steps): Outcome[] {
  const isProvided = ({ name }: Outcome): boolean =>
    (all.get(name)?.state === 'delivered' && all.get(name)?.plan.undo !== undefined) || replay.outcomes.has(UNDO_PREFIX + name)
  return [...replay.outcomes.values()].filter((outcome) => outcome.hasUndo && outcome.error === undefined && !isProvided(outcome))
}

/** Resolves with the end of the run, unless that is cancelled meanwhile. `cause` applies if undoing has not begun yet. */
export async function undo(client: ClusterClient, steps: Steps, policy: RetryPolicy, cause: RunFailure): Promise<RunEnded> {
  const { replay } = steps
  const hasUndo = ({ name, error, hasUndo: hadUndo }: Outcome): boolean =>
    error === undefined && (hadUndo || (steps.all.get(name)?.state === 'delivered' && steps.all.get(name)?.plan.undo !== undefined))
  const hasCalls = replay.waits.values().some(({ kind }) => kind === 'call')
  if (replay.undoing === undefined && (hasCalls || replay.outcomes.values().some(hasUndo))) steps.record(entryOf('undoing', cause))
  const error = replay.undoing ?? cause
  const run = (name: string, plan: Pick<Plan, 'work' | 'policy'>): Promise<unknown> =>
    steps.request(name, { kind: 'undo', ...plan }).promise
  try {
    const cancel = (call: WaitOpened): Promise<unknown> =>
      run(CANCEL_PREFIX + call.name, {
        policy: call.hasUndo ? { ...policy, timeoutMs: undefined } : policy,
        work: ({ signal }) => cancelCall(client, steps, call, signal),
      })
    await Promise.all(replay.calls.map(cancel))
    const missing = new Set(missingUndos(steps))
    for (const outcome of [...replay.outcomes.values()].filter(hasUndo).sort(byOrder).reverse()) {
      const { name } = outcome
      if (missing.has(outcome)) {
        const problem = `step ${name} was recorded with an undo, which the deployed code does not reach; restore it and retry, or cancel the run`
        return endOf('undo-failed', { error: failureOf(problem, { step: name }), isKept: true })
      }
      // The function need not reach a step whose undo has an outcome.
      const { plan, result } = steps.all.get(name) ?? {}
      await run(UNDO_PREFIX + name, { policy: plan?.policy ?? policy, work: (context) => plan?.undo?.(result as never, context) })
    }
  } catch (failed) {
    const own = recorded(failed)
    return endOf('undo-failed', {
      error: { ...own, message: `${own.message}; it was undone because ${error.message}` },
      retryStep: own.step,
      isKept: true,
    })
  }
  const isUndone = replay.outcomes.values().some(hasUndo)
  // A rejection is an expected outcome, which no operator has to resolve.
  return endOf('failed', { error, retryStep: error.step, isUndone, isKept: !isUndone && error.name !== 'Reject' })
}

/** A call that has completed meanwhile gets its outcome, so that it is undone, and a retry does not repeat it. */
async function cancelCall(client: ClusterClient, steps: Steps, call: WaitOpened, signal: AbortSignal): Promise<void> {
  const { name, hasUndo } = call
  try {
    const completed = await cancelTarget(client, call, { signal, timeoutMs: Number.POSITIVE_INFINITY })
    if (completed === undefined || steps.replay.outcomes.has(name)) return
    const fields = { seen: steps.replay.position, attempt: 1, durationMs: 0, error: undefined, isRetried: false }
    steps.record(entryOf('step', { ...fields, name, kind: 'call', hasUndo, value: completed.result ?? undefined }))
  } catch (error) {
    if (!GONE.includes(TidemarkError.from(error).code)) throw error
  }
}

/** Resolves with the outcome of the job or child if it has completed instead. A running job with an undo may finish its attempt. */
async function cancelTarget(
  client: ClusterClient,
  { job: id, child, hasUndo }: WaitOpened,
  control: { readonly signal: AbortSignal; readonly timeoutMs: number },
): Promise<{ readonly result?: Buffer | null | undefined } | undefined> {
  if (child !== undefined) {
    if ((await client.call('cancelRun', { ...child, keepsUndo: true }, control)).applied) return undefined
    const { outcome } = await client.call('describeRun', child, control)
    return outcome?.state === 'completed' ? outcome : undefined
  }
  const request = { ...parseJobId(id), offsets: [], byId: { ids: [id as string] }, maxWaitMs: RUNNING_POLL_MS, finishedOnly: false }
  for (;;) {
    const { job } = await client.call('cancelJob', { ...parseJobId(id), offset: 0, id, sparesRunning: hasUndo }, control)
    if (job?.state !== JobState.COMPLETED && job?.state !== JobState.RUNNING) return undefined
    const [status] = (await client.call('describeJobs', request, control)).jobs
    if (job.state === JobState.COMPLETED) return status
  }
}
