/** The refusal of a request that a producer with Kafka's classic transaction protocol has sent on a connection that it has since replaced. */
import { TidemarkError } from '../../protocol/errors.ts'

/**
 * The Kafka listener closes the connection instead of responding. A client that still used it would otherwise look up the coordinator, find
 * the same node, and retry on the same connection forever.
 */
export class StaleConnectionError extends TidemarkError {
  constructor(detail: string) {
    super('NOT_COORDINATOR', detail, { outcome: 'failed' })
  }
}
