/** The `Schedules` service (delayed records and cron schedules), loaded on its first call. */
import type { LazyService } from './lazy-service.ts'

export const SCHEDULES: LazyService = {
  name: 'tidemark.v1.Schedules',
  calls: [
    'DelayRecords',
    'CreateSchedule',
    'ListSchedules',
    'ChangeSchedule',
    'PreviewSchedule',
    'CountDelayedRecords',
    'ListDelayedRecords',
    'CancelDelayedRecords',
  ],
  async load(broker) {
    const [{ SchedulesService }, { createSchedulesService }] = await Promise.all([
      import('../../../protocol/gen/tidemark/v1/schedules.ts'),
      import('./schedules-service.ts'),
      broker.lazySchedules.load(),
    ])
    return { definition: SchedulesService, implementation: createSchedulesService(broker) }
  },
}
