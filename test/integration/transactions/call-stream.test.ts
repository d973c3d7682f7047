/** `EndTransaction` on a direct stream. */
import type * as grpc from '@grpc/grpc-js'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { CallStream } from '../../../protocol/grpc/call-stream.ts'
import { createGrpcTransport } from '../../../client/transport/grpc-transport.ts'
import type { StreamEvents } from '../../../client/transport/transport.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import type { StreamedCall, StreamedResult } from '../../../protocol/gen/tidemark/v1/log.ts'
import { TransactionsService } from '../../../protocol/gen/tidemark/v1/transactions.ts'
import { nodeClock, nodeTimers } from '../../../runtime/node.ts'
import { TOPOLOGIES } from '../topologies.ts'

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  it('ends transactions on the stream once it is open, and returns the errors of gRPC', async () => {
    const cluster = await deploy({ settings: { transactions: { timeoutMaxMs: 900_000, statePartitions: 1 } } })
    const transport = createGrpcTransport(nodeClock, { tls: cluster.security.tls, timers: nodeTimers })
    onTestFinished(() => transport.close())
    const streamed = vi.spyOn(CallStream.prototype, 'call')
    onTestFinished(() => streamed.mockRestore())
    const connection = transport.connection(cluster.entry.address)
    const options = { timeoutMs: 10_000, authorization: cluster.user?.headers.authorization }
    const { producerId } = await vi.waitFor(() => connection.call('initTransactions', { timeoutMs: 0 }, options), 30_000)
    let epoch = 0
    const end = (commit: boolean, at = epoch) =>
      connection.call('endTransaction', { producerId, epoch: at, commit, participants: [] }, options)
    while (streamed.mock.calls.length === 0) epoch = (await end(true)).nextEpoch
    expect(await end(true)).toMatchObject({ nextEpoch: epoch + 1, complete: true })
    await expect(end(false)).rejects.toMatchObject({ code: 'INVALID_TXN_STATE', retriable: false })
    expect(streamed).toHaveBeenCalledTimes(3)

    const stream = streamed.mock.contexts[0] as CallStream
    const other = stream.call(TransactionsService.initTransactions, { timeoutMs: 0 }, 10_000)
    await expect(other).rejects.toMatchObject({ code: 'UNSUPPORTED' })
    const malformed = { ...TransactionsService.endTransaction, requestSerialize: () => Buffer.from([0xff]) }
    await expect(stream.call(malformed as grpc.MethodDefinition<unknown, unknown>, {}, 10_000)).rejects.toMatchObject({
      code: 'INVALID_REQUEST',
    })
    if (!cluster.isSecured) return
    await cluster.admin.admin.users.deleteToken('app', 'test')
    await expect.poll(() => stream.isClosed).toBe(true)
    await expect(end(true, epoch + 1)).rejects.toMatchObject({ code: 'UNAUTHENTICATED' })
  })
})

describe('a failing stream', () => {
  function readyStream() {
    let events!: StreamEvents<StreamedResult>
    const sent: StreamedCall[] = []
    const stream = new CallStream('node:1', undefined, nodeTimers, (given) => {
      events = given
      return { send: (call) => sent.push(call), close: () => {} }
    })
    const answerLast = (): void =>
      events.message({ correlationId: sent.at(-1)?.correlationId ?? 0, response: Buffer.alloc(0), error: undefined })
    expect(stream.isReady).toBe(false)
    answerLast()
    const call = (timeoutMs: number) =>
      stream.call(TransactionsService.endTransaction, { producerId: 1, epoch: 0, commit: true, participants: [] }, timeoutMs)
    return { stream, events, answerLast, call }
  }

  it('reports a pending call as unavailable whatever ended the stream, because the call may have been executed', async () => {
    const { stream, events, call } = readyStream()
    const pending = call(60_000)
    events.closed(new TidemarkError('UNAUTHENTICATED', 'the token has expired'))
    await expect(pending).rejects.toMatchObject({ code: 'UNAVAILABLE', message: expect.stringContaining('the token has expired') })
    expect(stream.isClosed).toBe(true)
  })

  it('takes no more calls after a timeout, and closes when the other calls have ended', async () => {
    const { stream, answerLast, call } = readyStream()
    const [late, other] = [call(1), call(60_000)]
    await expect(late).rejects.toMatchObject({ code: 'REQUEST_TIMED_OUT' })
    expect([stream.isReady, stream.isClosed]).toEqual([false, false])
    answerLast()
    await other
    expect(stream.isClosed).toBe(true)
  })
})
