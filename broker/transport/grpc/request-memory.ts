/**
 * Bounds the memory of gRPC messages that are being received or decompressed. By itself, grpc-js buffers a whole message for every call.
 *
 * If a message does not fit in the budget, its call fails with `BUSY`. Waiting would save no memory, because HTTP/2 still accepts a whole
 * flow control window for each paused stream.
 */
import type * as grpc from '@grpc/grpc-js'
import { TidemarkError, withOutcome } from '../../../protocol/errors.ts'
import { type ReceivingCallInternals, receivingCallInternals } from '../../../protocol/grpc/grpc-inside.ts'
import { requestTooLarge } from '../../../protocol/grpc/request-bounds.ts'
import type { Limits } from '../../config/node-config.ts'
import { type ContentEncoding, decompress } from '../decompress.ts'
import { type BudgetRuntime, ReceiveBudget, ReceiveShare } from '../receive-budget.ts'
import { isForNodes, requestBytesMaxOf } from './requests.ts'
import { statusOf } from './status.ts'

const FRAME_HEADER_BYTES = 5

/**
 * Creates the interceptor that charges incoming messages to the memory budget. It needs the original grpc-js call, so no earlier
 * interceptor may wrap the call.
 */
export function boundRequestMemory(limits: Limits, runtime: BudgetRuntime): grpc.ServerInterceptor {
  const maxBytes = Math.max(limits.produceInflightBytesMax, limits.requestBytesMax)
  const budget = new ReceiveBudget('bytes of gRPC requests being received', maxBytes, runtime)
  let hasWarned = false
  return ({ path, requestStream }, call) => {
    // Inter-node calls are exempt from the budget, so that load from clients cannot stop replication or the controllers' quorum.
    if (isForNodes(path)) return call as grpc.ServerInterceptingCall
    const inside = receivingCallInternals(call)
    if (inside !== undefined) {
      const bytesMax = Math.min(requestBytesMaxOf(path), limits.requestBytesMax)
      // For a stream the outcome is indeterminate, because its earlier requests may have taken effect.
      const statusFor = (error: unknown): Status =>
        statusOf(withOutcome(TidemarkError.from(error), requestStream ? 'indeterminate' : 'failed'))
      meterFrames(inside, budget, bytesMax, (error) => call.sendStatus(statusFor(error)))
      meterDecompression(inside, budget, bytesMax, statusFor)
    } else if (!hasWarned) {
      hasWarned = true
      runtime.log.warn('grpc.request-memory-unbounded', {
        problem:
          'limits.produce_inflight_bytes does not apply to gRPC requests being received, because the internals of @grpc/grpc-js have changed',
        advice: "use the version of @grpc/grpc-js in tidemark's package-lock.json",
      })
    }
    return call as grpc.ServerInterceptingCall
  }
}

type Status = ReturnType<typeof statusOf>

function meterFrames(inside: ReceivingCallInternals, budget: ReceiveBudget, bytesMax: number, end: (error: TidemarkError) => void): void {
  const { decoder } = inside
  const handleDataFrame = inside.handleDataFrame.bind(inside)
  const refuse = (error: TidemarkError): void => {
    inside.handleDataFrame = () => {}
    decoder.readPartialMessage = []
    budget.release(share)
    end(error)
  }
  const share = new ReceiveShare(refuse)
  inside.stream.once('close', () => budget.release(share))
  inside.handleDataFrame = (data) => {
    if (data.length >= decoder.readMessageRemaining) budget.release(share)
    handleDataFrame(data)
    const { readMessageSize: finalSize, readMessageRemaining: missing } = decoder
    // grpc-js would keep the chunks of a complete message until the next message begins, which on an idle stream is never.
    if (missing === 0) decoder.readPartialMessage = []
    else if (finalSize > bytesMax) refuse(requestTooLarge(finalSize, bytesMax))
    else if (!budget.tryGrow(share, finalSize - missing, finalSize)) refuse(budget.refuse(share, finalSize))
  }
}

function meterDecompression(
  inside: ReceivingCallInternals,
  budget: ReceiveBudget,
  bytesMax: number,
  statusFor: (error: unknown) => Status,
): void {
  const decompressMessage = inside.decompressMessage.bind(inside)
  inside.decompressMessage = (frame, encoding) =>
    encoding === 'gzip' || encoding === 'deflate'
      ? inflate(frame.subarray(FRAME_HEADER_BYTES), encoding, budget, bytesMax).catch((error: unknown) => {
          throw Object.assign(new Error('a gRPC message was refused'), statusFor(error))
        })
      : decompressMessage(frame, encoding)
}

async function inflate(message: Buffer, encoding: ContentEncoding, budget: ReceiveBudget, bytesMax: number): Promise<Buffer> {
  // The eviction callback is empty: only a stalled sender loses its memory, and this message has already arrived.
  const share = new ReceiveShare(() => {})
  const pieces: Buffer[] = []
  try {
    for await (const piece of decompress([message], encoding, { bytes: bytesMax, ratio: 0 })) {
      if (!budget.tryGrow(share, share.size + piece.length, bytesMax)) throw budget.refuse(share, bytesMax)
      budget.exempt(share)
      pieces.push(piece)
    }
    return Buffer.concat(pieces)
  } finally {
    budget.release(share)
  }
}
