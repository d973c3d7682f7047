/** The backlog of a topic that has a limit. */
import { topic } from '../access/required-permissions.ts'
import { describeBacklog } from '../backlogs/operations/describe-backlog.ts'
import type { Broker } from '../broker.ts'
import type { MethodTable } from '../records/method.ts'
import { coded } from './coded.ts'

export const BACKLOG_METHODS: MethodTable<Broker, 'Backlogs'> = {
  'Backlogs/DescribeBacklog': {
    permissions: [topic('describe')],
    run: coded(
      ({ topic }) => topic,
      describeBacklog,
      (partitions) => ({ partitions }),
    ),
  },
}
