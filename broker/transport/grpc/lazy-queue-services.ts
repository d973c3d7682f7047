/** The queue services for clients and between nodes, each loaded on its first call together with the queue module. */
import type { LazyService } from './lazy-service.ts'

export const QUEUES: LazyService = {
  name: 'tidemark.v1.Queues',
  calls: ['Work', 'DescribeQueues', 'PeekJobs', 'PurgeQueues', 'ResetQueue', 'DeleteQueue'],
  streams: ['WorkStream'],
  async load(broker) {
    const [{ QueuesService }, { createQueuesService, createQueueStreams }] = await Promise.all([
      import('../../../protocol/gen/tidemark/v1/queues.ts'),
      import('./queue-service.ts'),
      broker.lazyQueues.load(),
    ])
    return { definition: QueuesService, implementation: createQueuesService(broker), streams: createQueueStreams(broker) }
  },
}

export const JOBS: LazyService = {
  name: 'tidemark.v1.Jobs',
  calls: ['DescribeJobs', 'CancelJob'],
  async load(broker) {
    const [{ JobsService }, { createJobsService }] = await Promise.all([
      import('../../../protocol/gen/tidemark/v1/jobs.ts'),
      import('./jobs-service.ts'),
      broker.lazyQueues.load(),
    ])
    return { definition: JobsService, implementation: createJobsService(broker) }
  },
}

export const QUEUE_COORDINATOR: LazyService = {
  name: 'tidemark.v1.QueueCoordinator',
  calls: ['Decide', 'List', 'Peek', 'Purge', 'Reset', 'ReportRetention', 'Refresh', 'ChangeShared'],
  async load(broker) {
    const [{ QueueCoordinatorService }, { createQueueCoordinatorService }] = await Promise.all([
      import('../../../protocol/gen/tidemark/v1/queue_coordinator.ts'),
      import('./queue-coordinator-service.ts'),
      broker.lazyQueues.load(),
    ])
    return { definition: QueueCoordinatorService, implementation: createQueueCoordinatorService(broker) }
  },
}
