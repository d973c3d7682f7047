/** Fetching with the messages of gRPC. One handler stands behind the unary call and the streams. */
import { TidemarkError } from '../../../protocol/errors.ts'
import type { FetchRequestMessage, FetchResponseMessage } from '../../../protocol/log-codec.ts'
import type { Broker } from '../../broker.ts'
import { fetch, type PendingFetch } from '../../records/operations/fetch.ts'
import type { RequestContext } from '../../access/request-context.ts'
import type { ResponseShare } from '../../limits/response-memory.ts'
import type { StreamCall } from '../stream-call.ts'
import { type Answering, AnswerStream } from './answer-stream.ts'
import { decodeFetchRequest, encodeFetchResults } from './log-codec.ts'

export class FetchStream extends AnswerStream<FetchRequestMessage, FetchResponseMessage> {
  constructor(broker: Broker, call: StreamCall<FetchRequestMessage, FetchResponseMessage>) {
    super(broker, call, handleFetch)
  }
}

export function handleFetch(
  context: RequestContext,
  broker: Broker,
  memory: ResponseShare,
  message: FetchRequestMessage,
  { answer, fail }: Answering<FetchResponseMessage>,
): PendingFetch | undefined {
  const { correlationId } = message // all that a parked fetch keeps of its message
  try {
    return fetch(context, broker, memory, decodeFetchRequest(message), ({ results, bytes }) =>
      answer(encodeFetchResults(correlationId, results), bytes),
    )
  } catch (error) {
    fail(TidemarkError.from(error))
    return undefined
  }
}
