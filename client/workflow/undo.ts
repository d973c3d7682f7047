/** Undoes a run that has failed or was cancelled: cancels its calls, and runs the undo functions of its steps, newest first. */
import { TidemarkError } from '../../protocol/errors.ts'
import type { RunEnded, RunFailure, WaitOpened } from '../../protocol/gen/tidemark/v1/journals.ts'
import { parseJobId } from '../../protocol/jobs/job-ids.ts'
import { entryOf } from '../../protocol/journals/entries.ts'
import { endOf, failureOf } from '../../protocol/workflows/runs.ts'
import type { ClusterClient } from '../cluster-client.ts'
import type { Operation, Plan, RetryPolicy } from './operation.ts'
import { byOrder, type Outcome, UNDO_PREFIX } from './replay.ts'
import { recorded } from './step-failed.ts'
import type { Steps } from './steps.ts'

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
  const missing = new Set(missingUndos(steps))
  const hasUndo = ({ name, error }: Outcome): boolean =>
    error === undefined && steps.all.get(name)?.state === 'delivered' && steps.all.get(name)?.plan.undo !== undefined
  const completed = [...replay.outcomes.values()].filter((outcome) => missing.has(outcome) || hasUndo(outcome)).sort(byOrder)
  const hasCalls = replay.waits.values().some(({ kind }) => kind === 'call')
  if (replay.undoing === undefined && (completed.length > 0 || hasCalls)) steps.record(entryOf('undoing', cause))
  const error = replay.undoing ?? cause
  const run = (name: string, plan: Pick<Plan, 'work' | 'policy'>): Promise<unknown> =>
    steps.request(UNDO_PREFIX + name, { kind: 'undo', ...plan }).promise
  try {
    await Promise.all(replay.calls.map((call) => run(call.name, { policy, work: ({ signal }) => cancelCall(client, call, signal) })))
    for (const outcome of completed.reverse()) {
      const { name } = outcome
      if (missing.has(outcome)) {
        const problem = `step ${name} was recorded with an undo, which the deployed code does not reach; restore it and retry, or cancel the run`
        return endOf('undo-failed', { error: failureOf(problem, { step: name }), isKept: true })
      }
      const { plan, result } = steps.all.get(name) as Operation
      await run(name, { policy: plan.policy, work: (context) => plan.undo?.(result as never, context) })
    }
  } catch (failed) {
    const own = recorded(failed)
    return endOf('undo-failed', {
      error: { ...own, message: `${own.message}; it was undone because ${error.message}` },
      retryStep: own.step,
      isKept: true,
    })
  }
  const isUndone = completed.length > 0
  // A rejection is an expected outcome, which no operator has to resolve.
  return endOf('failed', { error, retryStep: error.step, isUndone, isKept: !isUndone && error.name !== 'Reject' })
}

async function cancelCall(client: ClusterClient, { job, child }: WaitOpened, signal: AbortSignal): Promise<void> {
  const control = { signal, timeoutMs: Number.POSITIVE_INFINITY }
  try {
    if (child !== undefined) await client.call('cancelRun', child, control)
    else await client.call('cancelJob', { ...parseJobId(job), offset: 0, id: job }, control)
  } catch (error) {
    if (!GONE.includes(TidemarkError.from(error).code)) throw error
  }
}
