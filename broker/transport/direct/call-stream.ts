/** Serves unary calls on a direct stream. See `StreamedCall` in the gRPC API. */
import { setMaxListeners } from 'node:events'
import { toErrorDetail } from '../../../protocol/grpc/error-wire.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { StreamedCall, StreamedResult } from '../../../protocol/gen/tidemark/v1/log.ts'
import { Lazy } from '../../../runtime/lazy.ts'
import { decodeCaller, unauthenticatedAccess } from '../../access/forwarded-caller.ts'
import type { RequestContext } from '../../access/request-context.ts'
import type { Broker } from '../../broker.ts'
import type { UnaryMethod } from '../grpc/calls.ts'
import { type LazyServiceName, type LoadedService, loadLazyService } from '../grpc/lazy-handlers.ts'
import { LongPollStream } from '../grpc/long-poll-stream.ts'
import { decodeRequest } from '../grpc/requests.ts'
import type { StreamCall } from '../stream-call.ts'

/** The service and the method name of each path that a stream can carry. */
const METHODS: ReadonlyMap<string, readonly [LazyServiceName, string]> = new Map([
  ['/tidemark.v1.Transactions/EndTransaction', ['Transactions', 'endTransaction']],
  ['/tidemark.v1.Jobs/DescribeJobs', ['Jobs', 'describeJobs']],
])

/** The same for the stream of another node. */
const NODE_METHODS: typeof METHODS = new Map([
  ['/tidemark.v1.QueueCoordinator/Decide', ['QueueCoordinator', 'decide']],
  ['/tidemark.v1.Jobs/DescribeJobs', ['Jobs', 'describeJobs']],
])

const EMPTY = Buffer.alloc(0)

export const CALL_STREAM = {
  path: 'CallStream',
  requestDeserialize: (bytes: Buffer): StreamedCall => StreamedCall.decode(bytes),
  responseSerialize: (result: StreamedResult): Buffer => Buffer.from(StreamedResult.encode(result).finish()),
}

/** `isFromNode` requires that the peer was authenticated as a node, because its calls then name their own callers. */
export function serveCalls(broker: Broker, stream: StreamCall<StreamedCall, StreamedResult>, isFromNode = false): void {
  const services = new Map<string, Lazy<LoadedService>>()
  // Each pending long poll listens for the end of the connection.
  setMaxListeners(0, stream.context.signal)
  const invoke = async (context: RequestContext, { path, request, caller = '' }: StreamedCall): Promise<Buffer> => {
    if (path === '') return EMPTY
    const [serviceName, name = ''] = (isFromNode ? NODE_METHODS : METHODS).get(path) ?? []
    if (serviceName === undefined)
      throw new TidemarkError('UNSUPPORTED', `a call stream cannot carry ${JSON.stringify(path.slice(0, 200))}`)
    const service = services.get(serviceName) ?? new Lazy(() => loadLazyService(broker, serviceName))
    services.set(serviceName, service)
    const { definition, implementation } = await service.load()
    const codec = definition[name] as (typeof definition)[string]
    const method = implementation[name] as UnaryMethod<unknown, unknown>
    const callContext = isFromNode ? await forwardedContext(broker, context, caller) : context
    return codec.responseSerialize(await method.invoke(callContext, decodeRequest(codec, request)))
  }
  new LongPollStream(broker, stream, (context, _broker, _memory, call, { respond }) => {
    const { correlationId } = call
    invoke(context, call).then(
      (response) => respond({ correlationId, response, error: undefined }, 0),
      (caught: unknown) => {
        const error = TidemarkError.from(caught)
        respond({ correlationId, response: EMPTY, error: toErrorDetail(error), outcome: isFromNode ? error.outcome : undefined }, 0)
      },
    )
    // A call runs to its end even if the stream closes.
    return { cancel: () => {} }
  }).start()
}

async function forwardedContext({ guard }: Broker, context: RequestContext, header: string): Promise<RequestContext> {
  const caller = decodeCaller(header) ?? {}
  const access = guard === undefined ? unauthenticatedAccess(caller) : await guard.forwarded(header)
  return { ...context, access, clientId: caller.clientId, isForwarded: true }
}
