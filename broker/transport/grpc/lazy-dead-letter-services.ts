/** The dead-letter services for clients and between nodes, each loaded on its first call. */
import type { LazyService } from './lazy-service.ts'

export const DEAD_LETTERS: LazyService = {
  name: 'tidemark.v1.DeadLetters',
  calls: ['ListDeadLetters', 'RedriveDeadLetters', 'DropDeadLetters'],
  async load(broker) {
    const [{ DeadLettersService }, { createDeadLettersService }] = await Promise.all([
      import('../../../protocol/gen/tidemark/v1/dead_letters.ts'),
      import('./dead-letters-service.ts'),
      broker.lazyQueues.load(),
    ])
    return { definition: DeadLettersService, implementation: createDeadLettersService(broker) }
  },
}

export const REDRIVE: LazyService = {
  name: 'tidemark.v1.Redrive',
  calls: ['InspectOriginals', 'AppendRedriven'],
  async load(broker) {
    const [{ RedriveService }, { createRedriveService }] = await Promise.all([
      import('../../../protocol/gen/tidemark/v1/redrive.ts'),
      import('./dead-letters-service.ts'),
    ])
    return { definition: RedriveService, implementation: createRedriveService(broker) }
  },
}
