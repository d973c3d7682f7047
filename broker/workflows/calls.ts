/** Ends the waits for calls. The node watches a job as it does a dependency, and a child run reports to its parent. */
import { TidemarkError } from '../../protocol/errors.ts'
import type { RunEnded, WaitEnded, WaitOpened } from '../../protocol/gen/tidemark/v1/journals.ts'
import type { ReportChildRequest, ReportChildResponse } from '../../protocol/gen/tidemark/v1/workflow_coordinator.ts'
import { parseJobId } from '../../protocol/jobs/job-ids.ts'
import { missingResultError } from '../../protocol/jobs/job-states.ts'
import { entryOf } from '../../protocol/journals/entries.ts'
import { sleep } from '../../protocol/retry.ts'
import { endOf, failureOf, missingRunResult, topicOfWorkflow, workflowOfTopic } from '../../protocol/workflows/runs.ts'
import type { JournalShard, JournalStore } from '../journals/journal-store.ts'
import { outcomeIn } from '../journals/journal.ts'
import { invalidRequest } from '../limits/request-checks.ts'
import { type DependencyListener, DependencyWaits } from '../queues/dependencies/dependency-waits.ts'
import { describeJobs, type JobStatusDeps } from '../queues/operations/job-status.ts'
import { hasEnded, type JobStatus } from '../queues/status/job-status.ts'
import { nodeContext } from '../records/node-context.ts'
import { THIS_NODE } from '../records/router.ts'
import { waited } from './decisions.ts'
import type { Run } from './run.ts'
import { hasStagedStep, openTransaction, type Staging, type StagingDeps } from './staging.ts'

export type CallsDeps = StagingDeps & JobStatusDeps

const RETRY_MS = 500

/** The maximum number of reports that a node sends at a time. */
const REPORTS_MAX = 1000

const DELETED = endOf('failed', { error: failureOf('the topic of its workflow was deleted') })

export class Calls {
  readonly #broker: CallsDeps
  readonly #runs: JournalStore<Run>
  readonly #staging: Staging
  readonly #jobs: DependencyWaits
  readonly #reporting = new Set<Run>()

  constructor(broker: CallsDeps, runs: JournalStore<Run>, staging: Staging) {
    this.#broker = broker
    this.#runs = runs
    this.#staging = staging
    this.#jobs = new DependencyWaits(broker.runtime, broker.queues.jobs, broker.router.failoverMs)
  }

  get isReporting(): boolean {
    return this.#reporting.size > 0
  }

  get awaitedJobs(): string[] {
    return this.#jobs.ids
  }

  /** Ends the wait once its job has finished. Does nothing for other waits. */
  watch(shard: JournalShard<Run>, run: Run, wait: WaitOpened): void {
    const { job } = wait
    if (job === undefined) return
    const listener: DependencyListener = {
      polled: (_, status) => {
        const isOpen = shard.isActive && run.exists
        if (isOpen && (status === undefined || TidemarkError.is(status) || !hasEnded(status))) return
        this.#jobs.remove(job, listener)
        if (!isOpen || !run.waits.includes(wait)) return
        const ended = this.#endWithJob(shard, run, wait, status as JobStatus)
        this.#runs.monitor(shard, ended)
        ended.catch(() => this.#broker.runtime.timers.after(RETRY_MS, () => this.watch(shard, run, wait)))
      },
    }
    this.#jobs.add(job, listener)
  }

  /** Sends the outcome of a run to its parent, unless that is in progress. A run of a deleted workflow fails if it has none. */
  report(shard: JournalShard<Run>, run: Run, isDue = run.isUnreported): void {
    if (!isDue || this.#reporting.has(run) || this.#reporting.size >= REPORTS_MAX) return
    this.#reporting.add(run)
    const sent = this.#send(shard, run)
    this.#runs.monitor(shard, sent)
    void sent.catch(() => sleep(RETRY_MS, this.#broker.runtime.timers)).then(() => this.#reporting.delete(run))
  }

  /** Handles a report on the coordinator of the parent. */
  async receive({ parent, child, outcome }: ReportChildRequest): Promise<ReportChildResponse> {
    if (parent === undefined || child === undefined || outcome === undefined) throw invalidRequest('the report is incomplete')
    const { view, catchUp } = this.#broker
    const name = topicOfWorkflow(parent.workflow)
    if (!view.image.topics.has(name)) await catchUp.requireSync()
    // The id of a child has a random part, and a deleted workflow has no name.
    const isOwn = (wait: WaitOpened): boolean => wait.name === parent.step && wait.child?.id === child.id
    // A deleted topic that can be restored is known only by its id.
    const places = [view.image.topics.get(name)?.topicId ?? '-', ...view.image.restorableTopics.keys()].map((topicId) =>
      this.#runs.locate({ name, topicId }, parent.id),
    )
    const waiting = places.find(({ shard, key }) => shard.entities.get(key)?.waits.some(isOwn))
    const { shard, key } = waiting ?? (places[0] as (typeof places)[number])
    if (waiting === undefined) await this.#staging.settle(shard, key)
    return this.#runs.change(shard, key, (run, draft) => {
      const own = run.exists ? run.waits.find(isOwn)?.child : undefined
      if (own !== undefined)
        draft.append([waited({ name: parent.step, ...endOfCall(outcome.result, missingRunResult(own.workflow, own.id, outcome)) })])
      else if (hasStagedStep(run)) throw openTransaction()
      // A deposed coordinator may lack the wait, and cannot commit this tombstone, which removes nothing.
      else draft.records.push({ kind: 'staged', key, producerId: -1, value: null })
      return () => ({ isAwaited: own !== undefined })
    })
  }

  close(): void {
    this.#jobs.close()
  }

  async #endWithJob(shard: JournalShard<Run>, run: Run, wait: WaitOpened, polled: JobStatus): Promise<void> {
    const id = wait.job as string
    const request = { ...parseJobId(id), offsets: [], byId: { ids: [id] }, maxWaitMs: 0, finishedOnly: false }
    const [status] =
      polled.state === 'unknown' ? [polled] : await describeJobs(nodeContext(this.#broker, 'workflows'), this.#broker, request)
    if (status === undefined || !hasEnded(status) || status.state !== polled.state)
      throw new TidemarkError('BUSY', 'the job of a call has changed')
    const fields = endOfCall(status.result ?? undefined, missingResultError(id, status))
    await this.#runs.change(shard, run.key, (current, draft) => {
      if (current.exists && current.waits.includes(wait)) draft.append([waited({ name: wait.name, ...fields })])
      return () => {}
    })
  }

  async #send(shard: JournalShard<Run>, run: Run): Promise<void> {
    const { view, router } = this.#broker
    const runs = this.#runs
    const { parent, ended, id, key } = run
    const workflow = workflowOfTopic(view.image.topicNamesById.get(run.topicId) ?? '') ?? ''
    if (parent === undefined) return
    const offset = ended?.isHalted === false ? run.offsetAt(ended.position) : undefined
    // The change that has ended the run may still be in progress.
    await Promise.resolve()
    await shard.committed(key)
    const outcome = offset === undefined ? DELETED : (outcomeIn(await runs.recordAt(shard, offset)) as RunEnded)
    const request = { parent, child: { workflow, id }, outcome }
    const { isAwaited } = await router.callLeader(
      THIS_NODE,
      runs.targetOf(topicOfWorkflow(parent.workflow), parent.id),
      'WorkflowCoordinator/ReportChild',
      request,
    )
    await runs.change(shard, key, (current, draft) => {
      if (current.exists && current.parent === parent) draft.append([entryOf('reported', isAwaited)])
      return () => {}
    })
  }
}

function endOfCall(value: Buffer | undefined, error: TidemarkError | undefined): Partial<WaitEnded> {
  return error === undefined ? { value } : { error: failureOf(error.message, { name: error.name, code: error.code }) }
}
