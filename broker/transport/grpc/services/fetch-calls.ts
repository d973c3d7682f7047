/** The gRPC fetch handler, shared by the unary call and the streams. */
import { TidemarkError } from '../../../../protocol/errors.ts'
import type { FetchRequestMessage, FetchResponseMessage } from '../../../../protocol/grpc/log-codec.ts'
import type { RequestContext } from '../../../access/request-context.ts'
import type { Broker } from '../../../broker.ts'
import { ResponseShare } from '../../../limits/response-memory.ts'
import { fetch, type PendingFetch } from '../../../records/operations/fetch.ts'
import type { StreamCall } from '../../stream-call.ts'
import { decodeFetchRequest, encodeFetchResults } from './log-codec.ts'
import { LongPollStream, type Responder } from '../long-poll-stream.ts'

export class FetchStream extends LongPollStream<FetchRequestMessage, FetchResponseMessage> {
  constructor(broker: Broker, call: StreamCall<FetchRequestMessage, FetchResponseMessage>) {
    super(broker, call, handleFetch)
  }
}

export function handleFetch(
  context: RequestContext,
  broker: Broker,
  memory: ResponseShare,
  message: FetchRequestMessage,
  { respond, fail }: Responder<FetchResponseMessage>,
): PendingFetch | undefined {
  const { correlationId } = message // so that a parked fetch does not retain the whole message
  try {
    return fetch(context, broker, memory, decodeFetchRequest(message), ({ results, bytes }) =>
      respond(encodeFetchResults(correlationId, results), bytes),
    )
  } catch (error) {
    fail(TidemarkError.from(error))
    return undefined
  }
}

/** Handles a fetch outside a stream. It gets its own share of the response memory, which is released once `respond` returns. */
export function handleUnaryFetch(
  context: RequestContext,
  broker: Broker,
  message: FetchRequestMessage,
  respond: (response: FetchResponseMessage) => void,
  fail: (error: TidemarkError) => void,
): PendingFetch | undefined {
  const memory = new ResponseShare(broker.responseMemory, broker.config.limits.fetchBytesMax)
  return handleFetch(context, broker, memory, message, {
    respond: (response, bytes) => {
      respond(response)
      memory.release(bytes)
    },
    fail,
  })
}
