/** Serves unary calls on a direct stream. See `StreamedCall` in the gRPC API. */
import { setMaxListeners } from 'node:events'
import { toErrorDetail } from '../../../protocol/grpc/error-wire.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { StreamedCall, StreamedResult } from '../../../protocol/gen/tidemark/v1/log.ts'
import { Lazy } from '../../../runtime/lazy.ts'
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

const EMPTY = Buffer.alloc(0)

export const CALL_STREAM = {
  path: 'CallStream',
  requestDeserialize: (bytes: Buffer): StreamedCall => StreamedCall.decode(bytes),
  responseSerialize: (result: StreamedResult): Buffer => Buffer.from(StreamedResult.encode(result).finish()),
}

export function serveCalls(broker: Broker, stream: StreamCall<StreamedCall, StreamedResult>): void {
  const services = new Map<string, Lazy<LoadedService>>()
  // Each pending long poll listens for the end of the connection.
  setMaxListeners(0, stream.context.signal)
  const invoke = async (context: RequestContext, path: string, request: Buffer): Promise<Buffer> => {
    if (path === '') return EMPTY
    const [serviceName, name = ''] = METHODS.get(path) ?? []
    if (serviceName === undefined)
      throw new TidemarkError('UNSUPPORTED', `a call stream cannot carry ${JSON.stringify(path.slice(0, 200))}`)
    const service = services.get(serviceName) ?? new Lazy(() => loadLazyService(broker, serviceName))
    services.set(serviceName, service)
    const { definition, implementation } = await service.load()
    const codec = definition[name] as (typeof definition)[string]
    const method = implementation[name] as UnaryMethod<unknown, unknown>
    return codec.responseSerialize(await method.invoke(context, decodeRequest(codec, request)))
  }
  new LongPollStream(broker, stream, (context, _broker, _memory, { correlationId, path, request }, { respond }) => {
    invoke(context, path, request).then(
      (response) => respond({ correlationId, response, error: undefined }, 0),
      (error: unknown) => respond({ correlationId, response: EMPTY, error: toErrorDetail(TidemarkError.from(error)) }, 0),
    )
    // A call runs to its end even if the stream closes.
    return { cancel: () => {} }
  }).start()
}
