/** The `Quotas` service, loaded on its first call. */
import type { LazyService } from './lazy-service.ts'

export const QUOTAS: LazyService = {
  name: 'tidemark.v1.Quotas',
  calls: ['DescribeQuotas', 'AlterQuotas'],
  async load(broker) {
    const [{ QuotasService }, { createQuotasService }] = await Promise.all([
      import('../../../protocol/gen/tidemark/v1/quotas.ts'),
      import('./quotas-service.ts'),
    ])
    return { definition: QuotasService, implementation: createQuotasService(broker) }
  },
}
