/** The `Groups` service, loaded on its first call. */
import type { LazyService } from './lazy-service.ts'

export const GROUPS: LazyService = {
  name: 'tidemark.v1.Groups',
  calls: [
    'FindCoordinators',
    'Heartbeat',
    'CommitOffsets',
    'FetchOffsets',
    'ListGroups',
    'DescribeGroups',
    'ResetOffsets',
    'DeleteGroups',
    'DeleteOffsets',
  ],
  async load(broker) {
    const [{ GroupsService }, { createGroupsService }] = await Promise.all([
      import('../../../protocol/gen/tidemark/v1/groups.ts'),
      import('./groups-service.ts'),
      broker.lazyGroups.load(),
    ])
    return { definition: GroupsService, implementation: createGroupsService(broker) }
  },
}
