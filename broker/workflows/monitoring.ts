/** The metrics and health warnings of the workflow runs that this node coordinates. */
import type { WorkflowSummary } from '../../protocol/gen/tidemark/v1/workflows.ts'
import { RUN_STATES } from '../../protocol/workflows/runs.ts'
import { unservedText } from '../../protocol/workflows/views.ts'
import type { Access } from '../access/access.ts'
import type { NodeServices } from '../membership/services.ts'
import { collected, labelled, type Metrics, type Scrape, unlessEmpty, worstRows } from '../telemetry/metrics.ts'
import { type HealthReason, type ResourceType, resourceWarnings } from '../telemetry/warnings.ts'
import { summaryOf } from './summaries.ts'
import type { Workflows } from './workflows.ts'

export type WorkflowMonitoringDeps = Pick<NodeServices, 'view'> & { readonly workflows: Workflows }

type Row = WorkflowSummary & { readonly topic: string; readonly workflow: string }

/** The workers of a workflow are reported as too slow once a run has waited this long for one. */
const BACKLOG_MS = 15 * 60_000

export const METRICS: Metrics<WorkflowMonitoringDeps> = [
  collected(shownRows, [
    labelled(
      (rows) => rows.flatMap(({ workflow, runs }) => RUN_STATES.map((state) => ({ workflow, state, count: runs[state] ?? 0 }))),
      ['workflow', 'state'],
      [
        {
          name: 'tidemark_workflow_runs',
          help: 'Runs that this node coordinates, including finished ones until they expire',
          read: ({ count }) => count,
        },
      ],
    ),
    labelled(
      (rows) => rows,
      ['workflow'],
      [
        {
          name: 'tidemark_workflow_runs_unresolved',
          help: 'Failed runs that are kept until they are retried or cancelled',
          read: ({ unresolved }) => unresolved,
        },
        {
          name: 'tidemark_workflow_oldest_waiting_seconds',
          help: 'How long the oldest run has been waiting for a worker; 0 if none is',
          read: ({ oldestWaitingMs }) => oldestWaitingMs / 1000,
        },
        {
          name: 'tidemark_workflow_without_workers',
          help: 'Whether runs are waiting although no worker requests their version: 1 or 0',
          read: ({ unservedVersions }) => Number(unservedVersions.length > 0),
        },
      ],
    ),
  ]),
]

function rowsOf({ view, workflows }: WorkflowMonitoringDeps): Row[] {
  return [...workflows.topicIds()].flatMap((topicId) => {
    const topic = view.image.topicNamesById.get(topicId)
    const summary = topic === undefined ? undefined : summaryOf(workflows, { name: topic, topicId })
    return summary === undefined ? [] : [{ ...summary, topic: topic as string, workflow: summary.name }]
  })
}

function shownRows(broker: WorkflowMonitoringDeps, scrape: Scrape): readonly Row[] | undefined {
  return unlessEmpty(worstRows(rowsOf(broker), scrape, ({ unresolved, oldestWaitingMs }) => unresolved + oldestWaitingMs))
}

const WORKFLOWS: ResourceType<Row> = {
  plural: 'workflows',
  command: 'tidemark workflow list',
  subjectOf: ({ name }) => `workflow ${name}`,
  mayDescribe: (access, { topic }) => access.allows('describe', 'topic', topic) && access.allows('describe', 'group', topic),
}

export function healthWarnings(access: Access, broker: WorkflowMonitoringDeps): HealthReason[] {
  return resourceWarnings(access, WORKFLOWS, rowsOf(broker), {
    WORKFLOW_WITHOUT_WORKERS: ({ unservedVersions: versions }) =>
      versions.length > 0 ? `has waiting runs, but ${unservedText(versions)}` : undefined,
    WORKFLOW_RUNS_WAITING: ({ oldestWaitingMs, unservedVersions }) =>
      oldestWaitingMs >= BACKLOG_MS && unservedVersions.length === 0
        ? `has a run that has waited ${Math.floor(oldestWaitingMs / 60_000)} minutes for a worker: add workers, or resume its group`
        : undefined,
    WORKFLOW_RUNS_FAILED: ({ unresolved }) => (unresolved > 0 ? 'has failed runs: retry or cancel them' : undefined),
  })
}
