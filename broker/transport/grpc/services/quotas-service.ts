/** The `Quotas` service: maps each RPC to its operation. */
import { toErrorDetail } from '../../../../protocol/grpc/error-wire.ts'
import type { QuotasServer } from '../../../../protocol/gen/tidemark/v1/quotas.ts'
import { alterQuotas, describeQuotas } from '../../../access/operations/quotas.ts'
import type { Broker } from '../../../broker.ts'
import { handlersFor } from '../calls.ts'

export function createQuotasService(broker: Broker): QuotasServer {
  const handle = handlersFor(broker)
  return {
    describeQuotas: handle(
      ({ user, clientId }) => ({ user, clientId }),
      describeQuotas,
      (quotas) => ({ quotas: quotas.map(({ limits, ...subject }) => ({ ...subject, limits: { ...limits } })) }),
    ),
    alterQuotas: handle(
      ({ quotas, validateOnly }) => ({
        changes: quotas.map(({ user, clientId, ...change }) => ({ user, clientId, ...change })),
        validateOnly,
      }),
      alterQuotas,
      (results) => ({ quotas: results.map(({ error }) => ({ error: toErrorDetail(error) })) }),
    ),
  }
}
