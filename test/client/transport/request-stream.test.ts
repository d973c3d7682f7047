import { beforeEach, describe, expect, it, vi } from 'vitest'
import { ClusterClient } from '../../../client/cluster-client.ts'
import { RequestStream, type SentRequest } from '../../../client/transport/request-stream.ts'
import type { Connection, MessageStream, StreamEvents } from '../../../client/transport/transport.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { nodeRandom } from '../../../runtime/node.ts'
import { VirtualTime } from '../../sim/virtual-time.ts'

interface Message {
  readonly correlationId: number
}

let time: VirtualTime
let requests: RequestStream<SentRequest, Message, Message>
/** Every stream that was opened. */
let opened: { readonly events: StreamEvents<Message>; readonly sent: number[]; isClosed: boolean }[]
const onResponse = vi.fn<(request: SentRequest, response: Message) => void>()
const onLost = vi.fn<(requests: readonly SentRequest[], error: TidemarkError) => void>()
const checkTimeouts = vi.fn<() => void>()

function open(_connection: Connection, events: StreamEvents<Message>): MessageStream<Message> {
  const stream = { events, sent: new Array<number>(), isClosed: false }
  opened.push(stream)
  return { send: ({ correlationId }) => void stream.sent.push(correlationId), close: () => void (stream.isClosed = true) }
}

function send(): SentRequest {
  const request = { correlationId: requests.nextId(), sentMs: time.monotonic() }
  requests.send(request, { correlationId: request.correlationId })
  return request
}

beforeEach(() => {
  for (const mock of [onResponse, onLost, checkTimeouts]) mock.mockReset()
  opened = []
  time = new VirtualTime()
  const client = new ClusterClient({
    runtime: { clock: time, timers: time, random: nodeRandom },
    transport: { connection: () => ({}) as Connection, close: () => {} },
    bootstrap: ['node:1'],
    requestTimeoutMs: 1000,
  })
  requests = new RequestStream(client, 'node:1', open, { onResponse, onLost, targetsOf: () => [], nextCheckMs: () => 100, checkTimeouts })
})

describe('a request stream', () => {
  it('matches responses to requests in any order, and ignores unknown correlation ids', () => {
    const [first, second] = [send(), send()]
    expect(opened.map(({ sent }) => sent)).toEqual([[1, 2]])
    for (const correlationId of [2, 7, 1, 1]) opened[0]?.events.message({ correlationId })
    expect(onResponse.mock.calls.map(([request]) => request)).toEqual([second, first])
    expect(requests.pendingRequests.size).toBe(0)
  })

  it('that breaks fails all pending requests as retriable, and reopens for the next request', () => {
    const [first, second] = [send(), send()]
    opened[0]?.events.message({ correlationId: 1 })
    opened[0]?.events.closed(new TidemarkError('INTERNAL', 'broken'))
    expect(onResponse).toHaveBeenCalledExactlyOnceWith(first, { correlationId: 1 })
    expect(onLost).toHaveBeenCalledExactlyOnceWith([second], expect.objectContaining({ code: 'INTERNAL', retriable: true }))
    send()
    expect(opened.map(({ sent }) => sent)).toEqual([[1, 2], [3]])
  })

  it('calls checkTimeouts while requests are pending, and fails them on timeOut', async () => {
    const request = send()
    await time.advance(100)
    expect(checkTimeouts).toHaveBeenCalledOnce()
    checkTimeouts.mockImplementation(() => requests.timeOut())
    await time.advance(100)
    expect(opened[0]?.isClosed).toBe(true)
    expect(onLost).toHaveBeenCalledExactlyOnceWith([request], expect.objectContaining({ code: 'REQUEST_TIMED_OUT' }))
    await time.advance(1000)
    expect(checkTimeouts).toHaveBeenCalledTimes(2)
  })

  it('is idle when no request is pending and none was sent for minutes', () => {
    const { sentMs } = send()
    const laterMs = sentMs + 10 * 60_000
    expect(requests.isIdle(laterMs)).toBe(false)
    opened[0]?.events.message({ correlationId: 1 })
    expect(requests.isIdle(sentMs)).toBe(false)
    expect(requests.isIdle(laterMs)).toBe(true)
  })
})
