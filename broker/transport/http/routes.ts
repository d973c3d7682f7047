/** The routes for records, jobs, transactions and workflows, in the order of the reference. */
import { JOB_ROUTES } from './job-status.ts'
import { ADD_JOBS } from './job-writes.ts'
import { WORKER_ROUTES } from './queue-jobs.ts'
import { READ_RECORDS } from './record-reads.ts'
import { WRITE_RECORDS } from './record-writes.ts'
import type { Route } from './route.ts'
import { TRANSACT } from './transactions.ts'
import { WORKFLOW_ROUTES } from './workflows.ts'

export const ROUTES: readonly Route[] = [
  WRITE_RECORDS,
  READ_RECORDS,
  ADD_JOBS,
  ...WORKER_ROUTES,
  ...JOB_ROUTES,
  TRANSACT,
  ...WORKFLOW_ROUTES,
]
