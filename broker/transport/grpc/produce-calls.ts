/**
 * Producing with the messages of gRPC. One handler stands behind the unary call and the streams.
 *
 * A stream is read only while fewer than `limits.requests_per_stream` of its requests are under way. Beyond that the sender waits.
 */
import { TidemarkError } from '../../../protocol/errors.ts'
import type { ProduceRequestMessage, ProduceResponseMessage } from '../../../protocol/log-codec.ts'
import type { Broker } from '../../broker.ts'
import { produce } from '../../records/operations/produce.ts'
import type { RequestContext } from '../../access/request-context.ts'
import type { StreamCall } from '../stream-call.ts'
import { watchEnds } from '../stream-ends.ts'
import { decodeProduceRequest, encodeProduceResults } from './log-codec.ts'

export class ProduceStream {
  readonly #broker: Broker
  readonly #call: StreamCall<ProduceRequestMessage, ProduceResponseMessage>
  #openCount = 0
  #isHalfClosed = false

  constructor(broker: Broker, call: StreamCall<ProduceRequestMessage, ProduceResponseMessage>) {
    this.#broker = broker
    this.#call = call
  }

  start(): void {
    // A node that stops does not carry out requests that it has not read yet. The client sends them again, to another node or later.
    const forget = watchEnds(this.#broker, this.#call, () => this.#halfClose())
    this.#call.listen({
      request: (message) => this.#begin(message),
      ended: () => this.#halfClose(),
      // Batches that were appended stay. Nobody is left to get the answer.
      closed: forget,
    })
  }

  #begin(message: ProduceRequestMessage): void {
    if (this.#isHalfClosed) return
    const limit = this.#broker.config.limits.requestsPerStreamMax
    this.#openCount++
    if (this.#openCount >= limit) this.#call.pause()
    handleProduce(
      this.#call.context,
      this.#broker,
      message,
      (response) => this.#answer(response, limit),
      (error) => this.#call.fail(error),
    )
  }

  #answer(response: ProduceResponseMessage, limit: number): void {
    if (this.#openCount-- === limit) this.#call.resume()
    this.#call.send(response)
    this.#endWhenDone()
  }

  #halfClose(): void {
    this.#isHalfClosed = true
    this.#endWhenDone()
  }

  #endWhenDone(): void {
    if (this.#isHalfClosed && this.#openCount === 0) this.#call.end()
  }
}

export function handleProduce(
  context: RequestContext,
  broker: Broker,
  message: ProduceRequestMessage,
  answer: (response: ProduceResponseMessage) => void,
  fail: (error: TidemarkError) => void,
): void {
  const { correlationId } = message
  try {
    produce(context, broker, decodeProduceRequest(message), (results) => answer(encodeProduceResults(correlationId, results)))
  } catch (error) {
    fail(TidemarkError.from(error))
  }
}
