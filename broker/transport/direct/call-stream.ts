/** Serves unary calls on a direct stream. See `StreamedCall` in the gRPC API. */
import { toErrorDetail } from '../../../protocol/error-wire.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { StreamedCall, StreamedResult } from '../../../protocol/gen/tidemark/v1/log.ts'
import { Lazy } from '../../../runtime/lazy.ts'
import type { RequestContext } from '../../access/request-context.ts'
import type { Broker } from '../../broker.ts'
import type { UnaryMethod } from '../grpc/calls.ts'
import { loadLazyService } from '../grpc/lazy-handlers.ts'
import { LongPollStream } from '../grpc/long-poll-stream.ts'
import { decodeRequest } from '../grpc/requests.ts'
import type { StreamCall } from '../stream-call.ts'

const END_TRANSACTION = '/tidemark.v1.Transactions/EndTransaction'

const EMPTY = Buffer.alloc(0)

export const CALL_STREAM = {
  path: 'CallStream',
  requestDeserialize: (bytes: Buffer): StreamedCall => StreamedCall.decode(bytes),
  responseSerialize: (result: StreamedResult): Buffer => Buffer.from(StreamedResult.encode(result).finish()),
}

export function serveCalls(broker: Broker, stream: StreamCall<StreamedCall, StreamedResult>): void {
  const service = new Lazy(() => loadLazyService(broker, 'Transactions'))
  const invoke = async (context: RequestContext, path: string, request: Buffer): Promise<Buffer> => {
    if (path === '') return EMPTY
    if (path !== END_TRANSACTION) throw new TidemarkError('UNSUPPORTED', `a call stream cannot carry ${JSON.stringify(path.slice(0, 200))}`)
    const { definition, implementation } = await service.load()
    const codec = definition.endTransaction as (typeof definition)[string]
    const method = implementation.endTransaction as UnaryMethod<unknown, unknown>
    return codec.responseSerialize(await method.invoke(context, decodeRequest(codec, request)))
  }
  new LongPollStream(broker, stream, (context, _broker, _memory, { correlationId, path, request }, { respond }) => {
    // The request refers to the connection's read buffer, which is reused before the service has loaded.
    invoke(context, path, Buffer.from(request)).then(
      (response) => respond({ correlationId, response, error: undefined }, 0),
      (error: unknown) => respond({ correlationId, response: EMPTY, error: toErrorDetail(TidemarkError.from(error)) }, 0),
    )
    // A call runs to its end even if the stream closes.
    return { cancel: () => {} }
  }).start()
}
