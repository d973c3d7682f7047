/** Compares a configuration with a cluster, and applies the differences. `Admin` loads this file on first use. */
import { TidemarkError } from '../../../protocol/errors.ts'
import { cancelled } from '../../../protocol/retry.ts'
import { mapConcurrently } from '../../../runtime/concurrently.ts'
import type { ClusterClient } from '../../cluster-client.ts'
import { checkKnown } from '../../known-options.ts'
import { CONCURRENT_CHANGES_MAX } from '../change-queue.ts'
import { planAcls } from './acls.ts'
import { planAmqp } from './amqp.ts'
import { readConfiguration } from './desired-state.ts'
import { ApplyError, ConfigurationError } from './errors.ts'
import { planMirrors } from './mirrors.ts'
import { isDenial, Planner, type Stage, type Step } from './planner.ts'
import { planQuotas } from './quotas.ts'
import { planRoutes } from './routes.ts'
import { planSchedules } from './schedules.ts'
import { planTopics } from './topics.ts'
import type { AppliedChange, ApplyOptions, Configuration, ConfigurationPlan, DiffOptions } from './types.ts'
import { planWebhooks } from './webhooks.ts'

export async function diff(client: ClusterClient, configuration: Configuration, options: DiffOptions): Promise<ConfigurationPlan> {
  const { prune, ...call } = options
  const planner = new Planner(client, call, prune === true)
  return summaryOf(planner, await plan(planner, configuration))
}

export async function apply(client: ClusterClient, configuration: Configuration, options: ApplyOptions): Promise<AppliedChange[]> {
  checkKnown(options, { confirm: true, onPlan: true, prune: true, signal: true }, 'apply')
  const { confirm, onPlan, prune, ...call } = options
  const planner = new Planner(client, call, prune === true)
  const stages = await plan(planner, configuration)
  if (planner.unauthorized.length > 0) throw new ConfigurationError(planner.unauthorized)
  if (confirm === undefined && planner.destructive.length > 0) throw new ConfigurationError(planner.destructive)
  const summary = summaryOf(planner, stages)
  onPlan?.(summary)
  const steps = stages.flat()
  if (steps.length > 0 && (await confirm?.(summary.changes)) === false)
    throw new TidemarkError('CANCELLED', 'the plan was not confirmed, so nothing was changed', { outcome: 'failed' })
  const results = new Map<Step, Pick<AppliedChange, 'status' | 'error'>>()
  const report = (): AppliedChange[] =>
    steps.flatMap((step) => step.changes.map((change) => ({ ...change, status: 'skipped' as const, ...results.get(step) })))
  const run = async (step: Step): Promise<void> => {
    if (call.signal?.aborted === true) throw cancelled(call.signal, 'failed')
    try {
      await step.run()
      results.set(step, { status: 'applied' })
    } catch (caught) {
      const error = TidemarkError.from(caught)
      results.set(step, { status: statusOf(error), error: error.message })
      throw error
    }
  }
  try {
    for (const stage of stages) await mapConcurrently(stage, CONCURRENT_CHANGES_MAX, run)
  } catch (error) {
    throw new ApplyError(TidemarkError.from(error), report())
  }
  return report()
}

function summaryOf({ unauthorized, extras, warnings }: Planner, stages: readonly Stage[]): ConfigurationPlan {
  return { changes: stages.flat().flatMap(({ changes }) => changes), unauthorized, extras, warnings }
}

/** Returns the stages in dependency order. ACLs come last, so that a new deny rule cannot lock the caller out of the other changes. */
async function plan(planner: Planner, configuration: Configuration): Promise<Stage[]> {
  const desired = await readConfiguration(configuration, planner.client)
  const users = new Set([...desired.acls.map(({ user }) => user), ...desired.quotas.flatMap(({ subject }) => subject.user || [])])
  const amqp = await planAmqp(planner, desired.root.get('amqp').get('bindings'), desired.amqp)
  const stages = [
    ...(await planTopics(planner, desired.topics, desired.routes)),
    ...amqp,
    ...(await planMirrors(planner, desired.mirrors)),
    ...(await planQuotas(planner, desired.root.get('quotas'), desired.quotas, users)),
    // Routes and webhooks start at the end of their topics, so they must exist before a new schedule writes its first record.
    ...(await planWebhooks(planner, desired.webhooks)),
    ...(await planRoutes(planner, desired.routes)),
    ...(await planSchedules(planner, desired.schedules)),
    ...(await planAcls(planner, desired.root.get('acls'), desired.acls, users)),
  ]
  const { problems } = desired.root
  if (problems.length > 0) throw new ConfigurationError(problems)
  return stages
}

function statusOf({ code, outcome, retriable }: TidemarkError): 'failed' | 'indeterminate' {
  if (outcome !== undefined && !isDenial(code)) return outcome === 'failed' ? 'failed' : 'indeterminate'
  return retriable || code === 'CANCELLED' || code === 'INTERNAL' ? 'indeterminate' : 'failed'
}
