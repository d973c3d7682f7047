/** Serves unary calls on a direct stream. See `StreamedCall` in the gRPC API. */
import { setMaxListeners } from 'node:events'
import { toErrorDetail } from '../../../protocol/grpc/error-wire.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { StreamedCall, StreamedResult } from '../../../protocol/gen/tidemark/v1/log.ts'
import { decodeCaller, unauthenticatedAccess } from '../../access/forwarded-caller.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { METHODS } from '../../api/methods.ts'
import type { Broker } from '../../broker.ts'
import { type MethodName, runMethod } from '../../records/method.ts'
import { CODECS } from '../grpc/codecs.ts'
import { LongPollStream } from '../grpc/long-poll-stream.ts'
import { STREAMED_NODE_METHODS } from '../grpc/node-call-streams.ts'
import { decodeRequest } from '../grpc/requests.ts'
import type { StreamCall } from '../stream-call.ts'

/** The methods that the stream of a client can carry. */
const CLIENT_METHODS: readonly MethodName[] = ['Transactions/EndTransaction', 'Jobs/DescribeJobs']

const EMPTY = Buffer.alloc(0)

export const CALL_STREAM = {
  path: 'CallStream',
  requestDeserialize: (bytes: Buffer): StreamedCall => StreamedCall.decode(bytes),
  responseSerialize: (result: StreamedResult): Buffer => Buffer.from(StreamedResult.encode(result).finish()),
}

/** `isFromNode` requires that the peer was authenticated as a node, because its calls then name their own callers. */
export function serveCalls(broker: Broker, stream: StreamCall<StreamedCall, StreamedResult>, isFromNode = false): void {
  // Each pending long poll listens for the end of the connection.
  setMaxListeners(0, stream.context.signal)
  const invoke = async (context: RequestContext, { path, request, caller = '' }: StreamedCall): Promise<Buffer> => {
    if (path === '') return EMPTY
    const name = (isFromNode ? STREAMED_NODE_METHODS : CLIENT_METHODS).find((one) => CODECS[one].path === path)
    if (name === undefined) throw new TidemarkError('UNSUPPORTED', `a call stream cannot carry ${JSON.stringify(path.slice(0, 200))}`)
    const callContext = isFromNode ? await forwardedContext(broker, context, caller) : context
    return CODECS[name].responseSerialize(await runMethod(METHODS[name], callContext, broker, decodeRequest(CODECS[name], request)))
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
