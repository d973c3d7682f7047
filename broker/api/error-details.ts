/** Serves an operation whose results carry `TidemarkError`s, which the handlers of other protocols need. */
import { encodeErrors, type Internal } from '../../protocol/grpc/entry-errors.ts'
import type { RequestContext } from '../access/request-context.ts'
import type { Broker } from '../broker.ts'
import type { Sent } from '../records/method.ts'

export function withErrorDetails<Request, Response extends object>(
  operation: (context: RequestContext, broker: Broker, request: Request) => Promise<Internal<Response>>,
): (context: RequestContext, broker: Broker, request: Request) => Promise<Sent<Response>> {
  return async (context, broker, request) => encodeErrors<Response>(await operation(context, broker, request)) as Sent<Response>
}
