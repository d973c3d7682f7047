import net from 'node:net'
import { afterEach, beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest'
import { FULL_ACCESS } from '../../../../broker/access/access.ts'
import { ByteBudget } from '../../../../broker/limits/backpressure.ts'
import type { Broker } from '../../../../broker/broker.ts'
import { defaultNodeConfig } from '../../../../broker/config/config.ts'
import { Counters } from '../../../../broker/limits/counters.ts'
import { Quotas, quotaKey } from '../../../../broker/access/quotas.ts'
import { ResponseMemory } from '../../../../broker/limits/response-memory.ts'
import type { Api } from '../../../../broker/transport/kafka/apis.ts'
import type { PendingResponse } from '../../../../broker/transport/kafka/call.ts'
import { KafkaConnection } from '../../../../broker/transport/kafka/connection.ts'
import { FetchSessions } from '../../../../broker/transport/kafka/fetch-sessions.ts'
import { LAG_MAX_MS, ReceiveBudget, ReceiveShare } from '../../../../broker/transport/receive-budget.ts'
import { silentLog } from '../../../../runtime/node.ts'
import { VirtualTime } from '../../../sim/virtual-time.ts'
import { RawClient, requestFrame } from '../../../support/raw-kafka-client.ts'

/** Test requests and responses consist of a number and some bytes. */
const FIELDS = { n: 'int32', bytes: 'bytes' } as const

function schemaOf(key: number) {
  return { key, flexible: Number.POSITIVE_INFINITY, request: FIELDS, response: FIELDS } as const
}

const PIPELINED = schemaOf(0)
const PARKED = schemaOf(1)
const PLAIN = schemaOf(2)
const EMPTY = Buffer.alloc(0)

const LIMITS = { requestsPerStreamMax: 3, requestBytesMax: 10 * 1024 ** 2 }

let time: VirtualTime
let server: net.Server
let client: RawClient
let readBudget: ReceiveBudget
let quotas: Quotas
let stop: () => void
/** The reasons for which connections were closed. */
let reasons: unknown[]
/** Requests that the handlers have not answered yet, by number. */
let open: Map<number, (bytes?: Buffer) => void>
let begun: number[]
let hurried: number[]

function api(schema: ReturnType<typeof schemaOf>, isPipelined = false): Api {
  return {
    name: `api ${schema.key}`,
    schema,
    versions: [1, 2],
    listedFrom: 1,
    isPipelined,
    handle(call, request): PendingResponse<unknown> {
      const { n, bytes: sent } = request as { n: number; bytes: Buffer }
      quotas.count('producer_byte_rate', call.context, sent.length)
      call.throttle('producer_byte_rate')
      begun.push(n)
      const answer = Promise.withResolvers<unknown>()
      open.set(n, (bytes = EMPTY) => {
        open.delete(n)
        answer.resolve({ n, bytes })
      })
      return {
        response: answer.promise,
        ...(isPipelined && { started: Promise.resolve() }),
        ...(schema === PARKED && { completeNow: () => void hurried.push(n) }),
      }
    },
  }
}

beforeEach(async () => {
  time = new VirtualTime()
  open = new Map()
  begun = []
  hurried = []
  reasons = []
  readBudget = new ReceiveBudget('test', 4 * 1024 ** 2, { clock: time, timers: time, log: silentLog })
  quotas = new Quotas(time)
  const config = defaultNodeConfig({ limits: LIMITS })
  const broker = {
    config,
    runtime: { clock: time, timers: time, log: silentLog },
    counters: new Counters(),
    quotas,
    accessOf: () => FULL_ACCESS,
    responseMemory: new ResponseMemory(1024 ** 2),
    connectionBudget: () => new ByteBudget('test', 1024 ** 2, time),
    onStop: (drain: () => void) => {
      stop = drain
      return () => {}
    },
  } as unknown as Broker
  const log = { ...silentLog, info: (_: string, fields: { reason?: unknown } = {}) => void reasons.push(fields.reason) }
  const apis = new Map([api(PIPELINED, true), api(PARKED), api(PLAIN)].map((one) => [one.schema.key, one]))
  server = net.createServer((socket) => {
    socket.on('error', () => {})
    new KafkaConnection({ broker, log, socket, arrivedAt: 0, number: 1, apis, readBudget, fetchSessions: new FetchSessions(broker) })
  })
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve))
  client = await RawClient.connect((server.address() as net.AddressInfo).port)
})

afterEach(() => {
  client.socket.destroy()
  server.close()
})

function send(schema: ReturnType<typeof schemaOf>, n: number, bytes = EMPTY): Promise<{ readonly n: number }> {
  return client.ask(schema, 1, { n, bytes })
}

/** Waits until the node has read all requests sent so far, and has started those that may start. */
async function untilBegun(...expected: number[]): Promise<void> {
  await expect.poll(() => begun).toEqual(expected)
}

describe('requests of one connection', () => {
  it('that may overlap start immediately, and are answered in the order they were sent', async () => {
    const answers = [send(PIPELINED, 1), send(PIPELINED, 2), send(PIPELINED, 3)]
    await untilBegun(1, 2, 3)
    for (const n of [3, 2, 1]) open.get(n)?.()
    expect((await Promise.all(answers)).map(({ n }) => n)).toEqual([1, 2, 3])
    expect(client.answered).toEqual([1, 2, 3])
  })

  it('are not read beyond the in-flight limit', async () => {
    for (let n = 1; n <= 5; n++) void send(PIPELINED, n)
    await untilBegun(1, 2, 3)
    open.get(2)?.()
    open.get(1)?.()
    await untilBegun(1, 2, 3, 4, 5)
  })

  it('of any other kind wait for all before them, and hold back what follows', async () => {
    void send(PIPELINED, 1)
    void send(PLAIN, 2)
    void send(PIPELINED, 3)
    void send(PIPELINED, 4)
    await untilBegun(1)
    open.get(1)?.()
    await untilBegun(1, 2)
    open.get(2)?.()
    await untilBegun(1, 2, 3, 4)
  })

  it('that are parked complete early only when a request of another kind arrives', async () => {
    void send(PARKED, 1)
    void send(PARKED, 2)
    await untilBegun(1)
    open.get(1)?.()
    await untilBegun(1, 2)
    expect(hurried).toEqual([])
    void send(PLAIN, 3)
    await expect.poll(() => hurried).toEqual([2])
  })

  it('do not start while the client leaves its responses unread', async () => {
    client.socket.pause()
    const large = Buffer.alloc(8 * 1024 ** 2)
    for (let n = 1; n <= 10; n++) void send(PLAIN, n)
    await untilBegun(1)
    for (let n = 1; n <= 10 && open.has(n); n++) {
      open.get(n)?.(large)
      await new Promise((resolve) => setTimeout(resolve, 50))
    }
    const begunUnread = begun.length
    expect(begunUnread).toBeLessThan(10)
    client.socket.resume()
    await expect.poll(() => begun.length).toBe(begunUnread + 1)
  })

  it('are throttled after a quota violation, until the average is back at the quota', async () => {
    const value = { user: undefined, clientId: 'raw', limits: { producer_byte_rate: 100 } }
    quotas.apply([{ key: quotaKey(undefined, 'raw'), before: undefined, after: { $case: 'quota', value } }])
    const answer = send(PLAIN, 1, Buffer.alloc(2000))
    void send(PLAIN, 2)
    await untilBegun(1)
    open.get(1)?.()
    expect(await answer).toMatchObject({ n: 1 })
    await time.advance(9000)
    expect(begun).toEqual([1])
    await time.advance(1000)
    await untilBegun(1, 2)
  })

  it('are answered before a shutdown closes the connection, and no more start', async () => {
    const answer = send(PLAIN, 1)
    void send(PLAIN, 2)
    await untilBegun(1)
    stop()
    open.get(1)?.()
    expect(await answer).toMatchObject({ n: 1 })
    await client.closed
    expect(begun).toEqual([1])
  })
})

describe('a large request', () => {
  const large = Buffer.alloc(900_000)

  it('is read only when memory is available', async () => {
    const other = new ReceiveShare(() => {})
    readBudget.tryGrow(other, 3_500_000, 3_500_000)
    void send(PLAIN, 1)
    void send(PLAIN, 2, large)
    await untilBegun(1)
    open.get(1)?.()
    await expect.poll(() => client.answered).toEqual([1])
    expect(begun).toEqual([1])
    readBudget.release(other)
    await untilBegun(1, 2)
    expect(readBudget.usedBytes).toBeGreaterThan(large.length)
    open.get(2)?.()
    await expect.poll(() => readBudget.usedBytes).toBe(0)
  })

  it('releases its memory when the client disconnects partway through', async () => {
    client.socket.write(requestFrame(PLAIN, 1, 1, { n: 1, bytes: large }).subarray(0, 100_000))
    await expect.poll(() => readBudget.usedBytes).toBeGreaterThan(large.length)
    client.socket.destroy()
    await expect.poll(() => readBudget.usedBytes).toBe(0)
  })
})

describe('while memory is short', () => {
  const frame = requestFrame(PLAIN, 1, 1, { n: 1, bytes: Buffer.alloc(3_000_000) })
  const SENT_BYTES = 1000

  /**
   * Makes two clients compete for read memory. The first sends the beginning of a frame, and the second sends a request that exceeds the
   * remaining budget.
   */
  async function compete(): Promise<void> {
    client.socket.write(frame.subarray(0, SENT_BYTES))
    await expect.poll(() => readBudget.usedBytes).toBeGreaterThan(0)
    const whenGrown = vi.spyOn(readBudget, 'whenGrown')
    await sendOnNewConnection(2, 1_000_000)
    await expect.poll(() => whenGrown).toHaveBeenCalled()
  }

  async function sendOnNewConnection(n: number, bytes: number): Promise<void> {
    const other = await RawClient.connect((server.address() as net.AddressInfo).port)
    onTestFinished(() => void other.socket.destroy())
    other.socket.write(requestFrame(PLAIN, 1, 1, { n, bytes: Buffer.alloc(bytes) }))
  }

  it('a stalled sender is disconnected, and its memory goes to the waiting request', async () => {
    await compete()
    await time.advance(LAG_MAX_MS + 1000)
    await untilBegun(2)
    expect(reasons).toEqual([expect.stringContaining('other requests need its memory')])
    open.get(2)?.()
    await expect.poll(() => readBudget.usedBytes).toBe(0)
  })

  it('a slow sender that makes progress is served, and ordinary requests overtake those that wait', async () => {
    await compete()
    const credit = vi.spyOn(readBudget, 'credit')
    let at = SENT_BYTES
    for (; time.elapsedMs < 3 * LAG_MAX_MS; await time.advance(2000)) {
      credit.mockClear()
      client.socket.write(frame.subarray(at, (at += 40_000)))
      await expect.poll(() => credit, { interval: 1 }).toHaveBeenCalled()
    }
    await sendOnNewConnection(3, 100_000)
    await untilBegun(3)
    client.socket.write(frame.subarray(at))
    await untilBegun(3, 1)
    open.get(1)?.()
    await untilBegun(3, 1, 2)
    expect(reasons).toEqual([])
  })
})

describe('the connection is closed', () => {
  it('when the rest of a request does not arrive for 30 seconds', async () => {
    client.socket.write(requestFrame(PLAIN, 1, 1, { n: 1, bytes: EMPTY }).subarray(0, 12))
    await expect
      .poll(async () => {
        await time.advance(10_000)
        return client.socket.destroyed || client.socket.readableEnded
      })
      .toBe(true)
    expect(time.elapsedMs).toBeGreaterThanOrEqual(30_000)
    expect(begun).toEqual([])
  })

  it('when a request arrives byte by byte, with a timeout that grows with its size', async () => {
    const frame = requestFrame(PLAIN, 1, 1, { n: 1, bytes: Buffer.alloc(900_000) })
    client.socket.write(frame.subarray(0, 1000))
    await expect.poll(() => readBudget.usedBytes).toBeGreaterThan(900_000)
    for (let at = 1000; readBudget.usedBytes > 0; at++) {
      client.socket.write(frame.subarray(at, at + 1))
      await new Promise((resolve) => setTimeout(resolve, 5))
      await time.advance(5000)
    }
    expect(reasons).toEqual([expect.stringMatching(/^a request of 9\d{5} bytes arrives at less than/)])
    expect(time.elapsedMs).toBeGreaterThan(80_000)
    expect(time.elapsedMs).toBeLessThan(130_000)
  })

  it('when the client reads none of its responses for a minute', async () => {
    client.socket.pause()
    void send(PLAIN, 1)
    await untilBegun(1)
    open.get(1)?.(Buffer.alloc(64 * 1024 ** 2))
    await expect
      .poll(async () => {
        await time.advance(20_000)
        return reasons
      })
      .toEqual(['the client read none of its responses for 60 s'])
    expect(time.elapsedMs).toBeGreaterThanOrEqual(60_000)
  })

  it.each([
    ['an API that is not served', requestFrame(schemaOf(77), 1, 1, { n: 1, bytes: EMPTY })],
    ['a version that is not served', requestFrame(PLAIN, 3, 1, { n: 1, bytes: EMPTY })],
    [
      'a message that ends too early',
      Buffer.concat([Buffer.from([0, 0, 0, 14]), requestFrame(PLAIN, 1, 1, { n: 1, bytes: EMPTY }).subarray(4, 18)]),
    ],
    ['a length that cannot be true', Buffer.from('06ffffff0000', 'hex')],
  ])('by %s', async (_, bytes) => {
    client.socket.write(bytes)
    await client.closed
    expect(begun).toEqual([])
  })
})
