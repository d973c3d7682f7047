/** The `Schemas` service. */
import type { SchemasServer } from '../../../../protocol/gen/tidemark/v1/schemas.ts'
import type { Broker } from '../../../broker.ts'
import { serveRegistry } from '../../../schemas/operations/registry.ts'
import { handlersFor, same } from '../calls.ts'

export function createSchemasService(broker: Broker): SchemasServer {
  return { callRegistry: handlersFor(broker)(same, serveRegistry, same) }
}
