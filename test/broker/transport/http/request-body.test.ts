import type http from 'node:http'
import { PassThrough } from 'node:stream'
import { gzipSync } from 'node:zlib'
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest'
import { BodyMemory, RequestBody } from '../../../../broker/transport/http/request-body.ts'
import { LAG_MAX_MS, MEMORY_WAIT_MAX_MS } from '../../../../broker/transport/receive-budget.ts'
import { silentLog } from '../../../../runtime/node.ts'
import { VirtualTime } from '../../../sim/virtual-time.ts'

const KIB = 1024
/** `BodyMemory` divides its limit into two memory budgets. This is the size of each, in bytes. */
const BUDGET = 1000 * KIB
const BYTES_MAX = 800 * KIB

let time: VirtualTime
let memory: BodyMemory
let bodies: RequestBody[]

beforeEach(() => {
  time = new VirtualTime()
  memory = new BodyMemory({ produceInflightBytesMax: 2 * BUDGET, idleTimeoutMs: 600_000 }, { clock: time, timers: time, log: silentLog })
  bodies = []
})

afterEach(() => {
  for (const body of bodies) body.release()
  expect([memory.receiving.usedBytes, memory.parsed.usedBytes]).toEqual([0, 0])
})

/** Creates a fake HTTP request whose body the test sends. */
function request(headers: http.IncomingHttpHeaders = {}) {
  const stream = Object.assign(new PassThrough({ highWaterMark: 16 * BUDGET }), { headers, complete: false })
  const body = new RequestBody(stream as unknown as http.IncomingMessage, memory)
  bodies.push(body)
  /** Sends `content`, and lets the node read it. A number means that many KiB. */
  const send = async (content: number | string | Buffer, isLast = false): Promise<void> => {
    stream.write(typeof content === 'number' ? Buffer.alloc(content * KIB, 'x') : content)
    stream.complete = isLast
    if (isLast) stream.end()
    await time.advance(0)
  }
  return { stream, body, send }
}

/**
 * Creates a request whose whole body is being read. `outcome` is undefined until the read ends, and then holds the content or the error.
 */
function upload(headers: http.IncomingHttpHeaders = {}, bytesMax = BYTES_MAX) {
  const sent = { ...request(headers), outcome: undefined as unknown }
  sent.body.read(bytesMax).then(
    (content) => (sent.outcome = content),
    (error: unknown) => {
      sent.outcome = error
      sent.body.release()
    },
  )
  return sent
}

const sized = (kib: number) => upload({ 'content-length': String(kib * KIB) })
const BUSY = { code: 'BUSY', outcome: 'failed', retryAfterMs: expect.any(Number) }

describe('a whole body', () => {
  it('is read from pieces of any size', async () => {
    const sent = upload()
    const pieces = ['{', '"a"', ':"', 'x'.repeat(5000), 'y', '"}']
    for (const [at, piece] of pieces.entries()) await sent.send(piece, at === pieces.length - 1)
    expect(String(sent.outcome)).toBe(pieces.join(''))
    expect(await time.step(Number.POSITIVE_INFINITY)).toBe(false)
  })

  it('times out if the sender does not finish', async () => {
    const sent = upload({}, 10)
    await sent.send('{')
    await time.advance(31_000)
    expect(sent.outcome).toMatchObject({ code: 'INVALID_REQUEST', message: 'the body did not arrive in time' })
  })

  it('is refused if it is too large or has an unsupported encoding', async () => {
    const [announced, chunked, encoded] = [upload({ 'content-length': '11' }, 10), upload({}, 10), upload({ 'content-encoding': 'br' })]
    await chunked.send('x'.repeat(11))
    expect([announced.outcome, chunked.outcome]).toMatchObject([{ code: 'LIMIT_EXCEEDED' }, { code: 'LIMIT_EXCEEDED' }])
    expect(encoded.outcome).toMatchObject({ message: expect.stringContaining('"br"') })
  })

  it('is cancelled when the connection is lost', async () => {
    const sent = sized(200)
    await sent.send(100)
    sent.stream.destroy()
    await time.advance(0)
    expect(sent.outcome).toMatchObject({ code: 'CANCELLED' })
  })
})

describe('the budget for bodies that are arriving', () => {
  it('charges the bytes that have arrived, not those that are announced', async () => {
    for (let count = 0; count < 10; count++) await sized(800).send(1)
    await sized(800).send(100)
    expect(memory.receiving.usedBytes).toBe(100 * KIB)
  })

  it('lets interleaved bodies finish that do not fit together', async () => {
    const uploads = Array.from({ length: 10 }, () => sized(400))
    for (let piece = 1; piece <= 4; piece++) for (const sent of uploads) await sent.send(100, piece === 4)
    for (const _ of uploads) {
      expect(memory.receiving.usedBytes).toBeLessThanOrEqual(BUDGET)
      for (const { outcome, body } of uploads) if (outcome !== undefined) body.release()
      await time.advance(0)
    }
    expect(uploads.map(({ outcome }) => (outcome as Buffer).length)).toEqual(uploads.map(() => 400 * KIB))
  })

  it('admits a body that is larger than the budget when it is alone', async () => {
    const sent = upload({}, 3 * BUDGET)
    await sent.send(1500)
    await sent.send(1000, true)
    expect(sent.outcome).toHaveLength(2500 * KIB)
  })

  it('counts decompressed bytes', async () => {
    const sent = upload({ 'content-encoding': 'gzip' })
    await sent.send(gzipSync(Buffer.alloc(500 * KIB)))
    await vi.waitFor(() => expect(memory.receiving.usedBytes).toBe(500 * KIB))
  })

  it('evicts a sender that trickles, but only when its memory is needed', async () => {
    const slow = sized(800)
    await slow.send(700)
    for (let second = 0; second < 10; second++) await time.advance(1000).then(() => slow.send('x'))
    expect(slow.outcome).toBeUndefined()
    const fast = sized(400)
    await fast.send(400, true)
    expect(slow.outcome).toMatchObject({ ...BUSY, message: expect.stringContaining('bytes per second') })
    expect(fast.outcome).toHaveLength(400 * KIB)
  })

  it('evicts a sender that stalls while another waits', async () => {
    const [stalled, waiting] = [sized(800), sized(400)]
    await stalled.send(700)
    await waiting.send(400, true)
    await time.advance(LAG_MAX_MS - 1)
    expect([stalled.outcome, waiting.outcome]).toEqual([undefined, undefined])
    await time.advance(1000)
    expect(stalled.outcome).toMatchObject(BUSY)
    expect(waiting.outcome).toHaveLength(400 * KIB)
  })

  it('keeps a slow sender that makes progress, refuses a body that waits too long, and does not delay a small one', async () => {
    const [slow, waiting, small] = [upload({}, 2 * BUDGET), sized(400), sized(10)]
    await slow.send(1000)
    await waiting.send(400, true)
    await small.send(10, true)
    expect(small.outcome).toHaveLength(10 * KIB)
    for (let ms = 0; ms <= MEMORY_WAIT_MAX_MS; ms += 1000) await time.advance(1000).then(() => slow.send(20))
    expect(waiting.outcome).toMatchObject({ ...BUSY, message: expect.stringContaining('being received') })
    expect(slow.outcome).toBeUndefined()
  })
})

describe('the budget for parsed bodies', () => {
  const manyValues = `[${'{},'.repeat(2000)}0]`

  it('charges a small body for its values, until the request has been handled', async () => {
    const [first, second] = [upload(), upload()]
    await first.send(manyValues, true)
    await second.send(manyValues, true)
    expect([String(first.outcome), second.outcome]).toEqual([manyValues, undefined])
    first.body.release()
    await time.advance(0)
    expect(String(second.outcome)).toBe(manyValues)
  })

  it('refuses a body that waits too long, and does not delay a small one', async () => {
    const [first, second, small] = [upload(), upload(), upload()]
    for (const sent of [first, second]) await sent.send(manyValues, true)
    await small.send('{}', true)
    expect(String(small.outcome)).toBe('{}')
    await time.advance(MEMORY_WAIT_MAX_MS)
    expect(second.outcome).toMatchObject({ ...BUSY, message: expect.stringContaining('parsed') })
  })
})

describe('lines', () => {
  const limits = { lineBytesMax: BYTES_MAX, compressedRatioMax: 200 }

  it('are charged while they arrive and while they are handled, but an idle upload is not', async () => {
    const { body, send } = request()
    const lines = body.lines(limits, new AbortController().signal)
    const first = lines.next()
    await send(200)
    expect([memory.receiving.usedBytes, memory.parsed.usedBytes]).toEqual([200 * KIB, 0])
    await send('\nrest')
    expect((await first).value).toHaveLength(200 * KIB)
    expect([memory.receiving.usedBytes, memory.parsed.usedBytes]).toEqual([0, 600 * KIB])
    const second = lines.next()
    await time.advance(60_000)
    expect([memory.receiving.usedBytes, memory.parsed.usedBytes]).toEqual([0, 0])
    await send(' of it', true)
    expect(String((await second).value)).toBe('rest of it')
  })

  it('are joined while the sender is ahead, and do not wait for it', async () => {
    const { body, stream } = request()
    const line = `${'x'.repeat(64 * KIB - 1)}\n`
    const lines = body.lines(limits, new AbortController().signal)
    const first = lines.next()
    stream.write(line)
    for (const turns of [1, 2]) {
      for (let turn = 0; turn < turns; turn++) await time.step(0)
      stream.write(line)
    }
    await time.advance(0)
    expect((await first).value).toHaveLength(3 * line.length - 1)
    await lines.return()
    expect(memory.joinedBytes).toBe(0)
  })

  it('stop waiting for memory when the signal aborts', async () => {
    await sized(800).send(700)
    const { body, send } = request()
    const abort = new AbortController()
    const next = body.lines(limits, abort.signal).next()
    await send(100)
    abort.abort()
    await expect(next).rejects.toMatchObject({ code: 'CANCELLED' })
  })
})
