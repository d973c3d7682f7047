/** The `Backlogs` service. */
import type { BacklogsServer } from '../../../../protocol/gen/tidemark/v1/backlogs.ts'
import { describeBacklog } from '../../../backlogs/operations/describe-backlog.ts'
import type { Broker } from '../../../broker.ts'
import { handlersFor } from '../calls.ts'

export function createBacklogsService(broker: Broker): BacklogsServer {
  return {
    describeBacklog: handlersFor(broker)(
      ({ topic }) => topic,
      describeBacklog,
      (partitions) => ({ partitions }),
    ),
  }
}
