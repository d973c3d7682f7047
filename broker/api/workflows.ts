/** Workflows, and the output of jobs. */
import { group, topic } from '../access/required-permissions.ts'
import type { Broker } from '../broker.ts'
import { readJobOutput, writeJobOutput } from '../journals/operations/job-output.ts'
import type { MethodTable } from '../records/method.ts'
import { describeRun, describeWorkflows, listRuns, readRuns } from '../workflows/operations/read-runs.ts'
import { cancelRun, RUN_CANCELLATION, RUN_RETRY, retryRun, sendToRuns, startRecordRuns } from '../workflows/operations/send-to-runs.ts'
import { appendToRuns, leaseRuns } from '../workflows/operations/work.ts'

const READ = { permissions: [group('describe'), topic('read')], kind: 'read' } as const
const WORK = { permissions: [group('read'), topic('read')], kind: 'idempotent' } as const

export const WORKFLOW_METHODS: MethodTable<Broker, 'Workflows' | 'JobOutput' | 'WorkflowCoordinator'> = {
  'Workflows/SendToRuns': { permissions: [topic('write')], kind: 'idempotent', run: sendToRuns },
  'Workflows/DescribeRun': { ...READ, run: describeRun },
  'Workflows/ListRuns': { ...READ, run: listRuns },
  'Workflows/DescribeWorkflows': { permissions: [group('describe'), topic('describe')], kind: 'read', run: describeWorkflows },
  'Workflows/ReadRuns': { ...READ, run: readRuns },
  'Workflows/CancelRun': { ...WORK, audit: RUN_CANCELLATION, run: cancelRun },
  'Workflows/RetryRun': { ...WORK, audit: RUN_RETRY, run: retryRun },
  'Workflows/LeaseRuns': { ...WORK, kind: 'read', run: leaseRuns },
  'Workflows/AppendToRuns': { ...WORK, run: appendToRuns },
  'Workflows/StartRecordRuns': { ...WORK, run: startRecordRuns },
  'JobOutput/WriteJobOutput': { ...WORK, run: writeJobOutput },
  'JobOutput/ReadJobOutput': { ...READ, run: readJobOutput },
  'WorkflowCoordinator/ReportChild': { kind: 'idempotent', run: (_context, broker, request) => broker.workflows.calls.receive(request) },
}
