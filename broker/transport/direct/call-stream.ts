/** Serves unary calls on a direct stream. See `StreamedCall` in the gRPC API. */
import { setMaxListeners } from 'node:events'
import { toErrorDetail } from '../../../protocol/grpc/error-wire.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { StreamedCall, StreamedResult } from '../../../protocol/gen/tidemark/v1/log.ts'
import { decodeCaller, unauthenticatedAccess } from '../../access/forwarded-caller.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { METHODS } from '../../api/methods.ts'
import type { Broker } from '../../broker.ts'
import type { ResponseShare } from '../../limits/response-memory.ts'
import { type MethodName, runMethod } from '../../records/method.ts'
import { CODECS } from '../grpc/codecs.ts'
import { type InFlightRequest, LongPollStream, type RequestHandler, type Responder } from '../grpc/long-poll-stream.ts'
import { STREAMED_NODE_METHODS } from '../grpc/node-call-streams.ts'
import { decodeRequest } from '../grpc/requests.ts'
import { handleProduce } from '../grpc/services/produce-calls.ts'
import { handleWork } from '../grpc/services/work-calls.ts'
import type { StreamCall } from '../stream-call.ts'

/** The methods that the stream of a client can carry. */
const CLIENT_METHODS: readonly MethodName[] = [
  'Transactions/EndTransaction',
  'Jobs/DescribeJobs',
  'Workflows/SendToRuns',
  'Workflows/StartRecordRuns',
  'Workflows/LeaseRuns',
  'Workflows/AppendToRuns',
  'Workflows/ReadRuns',
  'JobOutput/WriteJobOutput',
  'JobOutput/ReadJobOutput',
]

const EMPTY = Buffer.alloc(0)

export const CALL_STREAM = {
  path: 'CallStream',
  requestDeserialize: (bytes: Buffer): StreamedCall => StreamedCall.decode(bytes),
  responseSerialize: (result: StreamedResult): Buffer => Buffer.from(StreamedResult.encode(result).finish()),
}

/** The handlers of the methods whose rows have no operation. */
const HANDLERS: Readonly<Partial<Record<MethodName, RequestHandler<never, unknown>>>> = {
  'Log/Produce': (context, broker, _memory, request, { respond, fail }) => {
    handleProduce(context, broker, request, (response) => respond(response, 0), fail)
    return undefined
  },
  'Queues/Work': handleWork,
}

/** `isFromNode` requires that the peer was authenticated as a node, because its calls then name their own callers. */
export function serveCalls(broker: Broker, stream: StreamCall<StreamedCall, StreamedResult>, isFromNode = false): void {
  // Each pending long poll listens for the end of the connection.
  setMaxListeners(0, stream.context.signal)
  const calls = new Map<number, ServedCall>()
  new LongPollStream(broker, stream, (context, _broker, memory, message, { respond }) => {
    const { correlationId, path, cancels } = message
    if (path === '') {
      if (cancels !== undefined) calls.get(cancels)?.cancel()
      respond({ correlationId, response: EMPTY, error: undefined }, 0)
      return undefined
    }
    const call = new ServedCall(broker, memory, isFromNode, ({ response, error, outcome }, bytes, decodedBytes) => {
      calls.delete(correlationId)
      respond({ correlationId, response, error, outcome }, bytes, decodedBytes)
    })
    calls.set(correlationId, call)
    call.start(context, message).catch(call.fail)
    return call
  }).start()
}

type Reply = Responder<Omit<StreamedResult, 'correlationId'>>['respond']

/** One call of a stream, which gets exactly one result. */
class ServedCall implements InFlightRequest {
  readonly #broker: Broker
  readonly #memory: ResponseShare
  readonly #isFromNode: boolean
  #reply: Reply | undefined
  #pending: InFlightRequest | undefined
  #isCancelled = false

  constructor(broker: Broker, memory: ResponseShare, isFromNode: boolean, reply: Reply) {
    this.#broker = broker
    this.#memory = memory
    this.#isFromNode = isFromNode
    this.#reply = reply
  }

  async start(connection: RequestContext, { path, request: bytes, caller = '' }: StreamedCall): Promise<void> {
    const broker = this.#broker
    const name = (this.#isFromNode ? STREAMED_NODE_METHODS : CLIENT_METHODS).find((one) => CODECS[one].path === path)
    if (name === undefined) throw new TidemarkError('UNSUPPORTED', `a call stream cannot carry ${JSON.stringify(path.slice(0, 200))}`)
    const context = this.#isFromNode ? await forwardedContext(broker, connection, caller) : connection
    const codec = CODECS[name]
    const request = decodeRequest(codec, bytes)
    const respond = (response: unknown, reservedBytes: number, decodedBytes?: number): void =>
      this.#finish({ response: codec.responseSerialize(response), error: undefined }, reservedBytes, decodedBytes)
    const handle = HANDLERS[name]
    if (handle === undefined) return respond(await runMethod(METHODS[name], context, broker, request), 0)
    this.#pending = handle(context, broker, this.#memory, request as never, { respond, fail: this.fail })
    if (this.#isCancelled) this.cancel()
  }

  /** Ends a `Work` call, and releases the jobs that were leased for it. Other calls run to their end, even if the stream closes. */
  cancel(): void {
    this.#isCancelled = true
    if (this.#pending === undefined || this.#reply === undefined) return
    this.#pending.cancel()
    this.fail(new TidemarkError('CANCELLED'))
  }

  readonly fail = (caught: unknown): void => {
    const error = TidemarkError.from(caught)
    this.#finish({ response: EMPTY, error: toErrorDetail(error), outcome: this.#isFromNode ? error.outcome : undefined }, 0)
  }

  #finish(...[result, bytes, decodedBytes]: Parameters<Reply>): void {
    const reply = this.#reply
    this.#reply = undefined
    if (reply === undefined) this.#memory.release(bytes)
    else reply(result, bytes, decodedBytes)
  }
}

async function forwardedContext({ guard }: Broker, context: RequestContext, header: string): Promise<RequestContext> {
  const caller = decodeCaller(header) ?? {}
  const access = guard === undefined ? unauthenticatedAccess(caller) : await guard.forwarded(header)
  return { ...context, access, clientId: caller.clientId, isForwarded: true }
}
