/** The gRPC fetch handler, shared by the unary call and the streams. */
import { TidemarkError } from '../../../../protocol/errors.ts'
import type { FetchRequestMessage, FetchResponseMessage } from '../../../../protocol/grpc/log-codec.ts'
import type { RequestContext } from '../../../access/request-context.ts'
import type { Broker } from '../../../broker.ts'
import { ResponseShare } from '../../../limits/response-memory.ts'
import { fetch, type PendingFetch, type PushCredit } from '../../../records/operations/fetch.ts'
import type { StreamCall } from '../../stream-call.ts'
import { decodeFetchRequest, encodeFetchResults } from '../../../api/log-codec.ts'
import { LongPollStream, type Responder } from '../long-poll-stream.ts'

export class FetchStream extends LongPollStream<FetchRequestMessage, FetchResponseMessage> {
  constructor(broker: Broker, call: StreamCall<FetchRequestMessage, FetchResponseMessage>) {
    let credit: PushCredit | undefined
    super(broker, call, (context, _broker, memory, message, responder) => {
      // A consumer cannot cancel a request that a seek or rebalance has made obsolete, so its next request withdraws the credit.
      if (credit !== undefined) credit.bytes = 0
      const { pushBytes = 0, pushMs = 0 } = message
      credit = pushBytes === 0 ? undefined : { bytes: pushBytes, untilMs: broker.runtime.clock.monotonic() + pushMs }
      return handleFetch(context, broker, memory, message, responder, credit)
    })
  }
}

function handleFetch(
  context: RequestContext,
  broker: Broker,
  memory: ResponseShare,
  message: FetchRequestMessage,
  { respond, fail }: Responder<FetchResponseMessage>,
  push?: PushCredit,
): PendingFetch | undefined {
  const { correlationId } = message // so that a parked fetch does not retain the whole message
  try {
    return fetch(context, broker, memory, decodeFetchRequest(message, push), ({ results, bytes, isPushed, loan }) =>
      respond(encodeFetchResults(correlationId, results, isPushed), bytes, 0, loan),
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
