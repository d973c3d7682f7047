/** The schema registry. */
import type { Broker } from '../broker.ts'
import type { MethodTable } from '../records/method.ts'
import { serveRegistry } from '../schemas/operations/registry.ts'

export const SCHEMA_METHODS: MethodTable<Broker, 'Schemas'> = {
  // The permission depends on the request: see `broker/schemas/endpoints.ts`.
  'Schemas/CallRegistry': { permissions: [{ operation: 'read', type: 'subject' }], run: serveRegistry },
}
