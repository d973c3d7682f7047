/** The backlog of a topic that has a limit. */
import { topic } from '../access/required-permissions.ts'
import { describeBacklog } from '../backlogs/operations/describe-backlog.ts'
import type { Broker } from '../broker.ts'
import type { MethodTable } from '../records/method.ts'

export const BACKLOG_METHODS: MethodTable<Broker, 'Backlogs'> = {
  'Backlogs/DescribeBacklog': {
    permissions: [topic('describe')],
    kind: 'read',
    run: async (context, broker, { topic }) => ({ partitions: await describeBacklog(context, broker, topic) }),
  },
}
