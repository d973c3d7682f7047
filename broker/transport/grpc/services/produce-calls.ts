/**
 * The gRPC produce handler, shared by the unary call and the streams.
 *
 * A stream is read only while fewer than `limits.requests_per_stream` of its requests are in flight, which applies backpressure to the
 * sender.
 */
import { TidemarkError } from '../../../../protocol/errors.ts'
import type { ProduceRequestMessage, ProduceResponseMessage } from '../../../../protocol/grpc/log-codec.ts'
import type { RequestContext } from '../../../access/request-context.ts'
import type { Broker } from '../../../broker.ts'
import { produce } from '../../../records/operations/produce.ts'
import type { StreamCall } from '../../stream-call.ts'
import { watchEnds } from '../../stream-ends.ts'
import { decodeProduceRequest, encodeProduceResults } from '../../../api/log-codec.ts'

export class ProduceStream {
  readonly #broker: Broker
  readonly #call: StreamCall<ProduceRequestMessage, ProduceResponseMessage>
  #inFlightCount = 0
  #isHalfClosed = false

  constructor(broker: Broker, call: StreamCall<ProduceRequestMessage, ProduceResponseMessage>) {
    this.#broker = broker
    this.#call = call
  }

  start(): void {
    // When the node stops, the stream finishes its requests in flight but starts no new ones. The client retries those later or on another
    // node.
    const unwatch = watchEnds(this.#broker, this.#call, () => this.#halfClose())
    this.#call.listen({
      request: (message) => this.#startRequest(message),
      ended: () => this.#halfClose(),
      // Appended batches are kept, although their responses can no longer be delivered.
      closed: unwatch,
    })
  }

  #startRequest(message: ProduceRequestMessage): void {
    if (this.#isHalfClosed) return
    const limit = this.#broker.config.limits.requestsPerStreamMax
    this.#inFlightCount++
    if (this.#inFlightCount >= limit) this.#call.pause()
    handleProduce(
      this.#call.context,
      this.#broker,
      message,
      (response) => this.#respond(response, limit),
      (error) => this.#call.fail(error),
    )
  }

  #respond(response: ProduceResponseMessage, limit: number): void {
    if (this.#inFlightCount-- === limit) this.#call.resume()
    this.#call.send(response)
    this.#endWhenDone()
  }

  #halfClose(): void {
    this.#isHalfClosed = true
    this.#endWhenDone()
  }

  #endWhenDone(): void {
    if (this.#isHalfClosed && this.#inFlightCount === 0) this.#call.end()
  }
}

export function handleProduce(
  context: RequestContext,
  broker: Broker,
  message: ProduceRequestMessage,
  respond: (response: ProduceResponseMessage) => void,
  fail: (error: TidemarkError) => void,
): void {
  const { correlationId } = message
  try {
    const request = { ...decodeProduceRequest(message), releasesMessage: true }
    produce(context, broker, request, (results) => respond(encodeProduceResults(correlationId, results)))
  } catch (error) {
    fail(TidemarkError.from(error))
  }
}
