/** The S3 store against scripted servers: throttling, stalls, damaged responses and misconfiguration. */
import { createHash, randomBytes } from 'node:crypto'
import { once } from 'node:events'
import https from 'node:https'
import net from 'node:net'
import { buffer } from 'node:stream/consumers'
import { beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest'
import type { ObjectStore } from '../../../broker/archive/store/object-store.ts'
import { PAUSE_MS } from '../../../broker/archive/store/pacing.ts'
import { SOCKETS_MAX } from '../../../broker/archive/store/s3-sdk.ts'
import { createAuthority, issue } from '../../../cli/security/certificate-maker.ts'
import { nodeRuntime, nodeTimers } from '../../../runtime/node.ts'
import { nextTurn } from '../../../runtime/turns.ts'
import { getText, keysIn, putText, signal } from '../../broker/archive/store-contract.ts'
import { freePort } from '../../support/node-process.ts'
import { NO_AWS_CREDENTIALS } from '../../support/s3-server.ts'
import { type Handler, listen, respond, s3Error, startFake } from './fake-s3.ts'
import { openS3, setEnvironment, skipBackoffs } from './s3-support.ts'

const URL = 's3://acme/prod'
/** The default of the SDK. */
const ATTEMPTS_MAX = 3
const LARGE = randomBytes(8 * 1024 ** 2)
const stored = respond(200, '', { etag: '"1"' })
const reset: Handler = (request) => request.socket.resetAndDestroy()
const hang: Handler = () => {}

beforeEach(() =>
  setEnvironment({ ...NO_AWS_CREDENTIALS, AWS_ACCESS_KEY_ID: 'key', AWS_SECRET_ACCESS_KEY: 'hunter2', AWS_SESSION_TOKEN: 'hunter3' }),
)

async function storeOn(...handlers: Handler[]) {
  const fake = await startFake(...handlers)
  return { ...fake, store: await openS3(URL, fake.endpoint) }
}

function failure(code: string, text: string): object {
  return { code: `ARCHIVE_${code}`, message: expect.stringContaining(text) }
}

async function getRange(store: ObjectStore, start: number, length: number): Promise<string | undefined> {
  return (await store.get('k', { start, length }, signal))?.toString()
}

/** Makes the 30 s inactivity timeout of every socket expire as soon as the SDK sets it, which is 3 s into a request. */
function expireStalls(): void {
  const { setTimeout } = net.Socket.prototype
  const spy = vi.spyOn(net.Socket.prototype, 'setTimeout').mockImplementation(function (this: net.Socket, ms, onTimeout) {
    return setTimeout.call(this, ms === 30_000 ? 1 : ms, onTimeout)
  })
  onTestFinished(() => spy.mockRestore())
}

describe('retries', () => {
  it.each([
    ['a reset', reset],
    ['500', s3Error(500, 'InternalError')],
    ['502 from a proxy', respond(502, '<html>Bad Gateway')],
    ['SlowDown', s3Error(503, 'SlowDown')],
    ['429', respond(429)],
    ['RequestTimeout', s3Error(400, 'RequestTimeout')],
    ['a digest mismatch', s3Error(400, 'XAmzContentSHA256Mismatch')],
    ['ExpiredToken', s3Error(400, 'ExpiredToken')],
  ])('repeat a request after %s', async (_, fault) => {
    skipBackoffs()
    const { store, requests } = await storeOn(fault, fault, stored)
    await putText(store, 'k')
    expect(requests).toHaveLength(3)
  })

  it('honour Retry-After, and end with an error that names throttling', async () => {
    const delays = skipBackoffs()
    const { store, requests } = await storeOn(s3Error(503, 'SlowDown', '', { 'retry-after': '4' }))
    await expect(getText(store, 'k')).rejects.toMatchObject(failure('UNAVAILABLE', `GetObject ${URL}/k: the store is throttling`))
    expect(requests).toHaveLength(ATTEMPTS_MAX)
    // Without the header, a backoff is shorter than 2 s.
    expect(delays.map((delay) => delay > 2000)).toEqual([true, true])
  })

  it('back off for less than a second in total if the connection is refused', async () => {
    const delays = skipBackoffs()
    const store = await openS3(URL, `http://127.0.0.1:${await freePort()}`)
    await expect(putText(store, 'k')).rejects.toMatchObject(failure('UNAVAILABLE', 'ECONNREFUSED'))
    expect(delays).toHaveLength(ATTEMPTS_MAX - 1)
    expect(delays.reduce((sum, delay) => sum + delay)).toBeLessThan(1000)
  })

  it('repeat a copy whose 200 response contains an error or no result', async () => {
    const { store, requests } = await storeOn(s3Error(200, 'InternalError'), respond(200, '  '), respond(200, ' \n<CopyObjectResult/>'))
    expect(await store.copy(store, 'a b', 'k', signal)).toBe(true)
    expect(requests.map(({ headers }) => headers['x-amz-copy-source'])).toEqual(new Array(3).fill('/acme/prod/a%20b'))
  })
})

describe('timeouts and cancellation', () => {
  it('fail a request that stalls before or during its response', async () => {
    expireStalls()
    setEnvironment({ AWS_MAX_ATTEMPTS: '2' })
    const stall: Handler = (_, response) => response.writeHead(200, { 'content-length': 10 }).write('0')
    const calls = [
      [hang, (store: ObjectStore) => store.put('k', [LARGE], signal)],
      [stall, (store: ObjectStore) => getText(store, 'k')],
      [stall, (store: ObjectStore) => keysIn(store, 'a/')],
    ] as const
    const checks = calls.map(async ([handler, call]) => {
      const { store, requests } = await storeOn(handler)
      await expect(call(store)).rejects.toMatchObject(failure('UNAVAILABLE', '30000 ms of inactivity'))
      expect(requests).toHaveLength(2)
    })
    await Promise.all(checks)
  })

  it('do not limit the duration of a transfer that makes progress', async () => {
    vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] })
    onTestFinished(() => void vi.useRealTimers())
    const { endpoint, requests } = await startFake((_, response) => {
      response.writeHead(200, { 'content-length': 10 })
      const send = (digit: number): void => {
        vi.advanceTimersByTime(20_000)
        // The client shares this event loop, so it has read the byte two turns later.
        if (digit < 9) response.write(String(digit), () => setImmediate(() => setImmediate(send, digit + 1)))
        else response.end('9')
      }
      send(0)
    })
    expect(await getText(await openS3(URL, endpoint), 'k')).toBe('0123456789')
    expect(requests).toHaveLength(1)
  })

  it.each<[string, Handler]>([
    ['before', hang],
    ['during', (_, response) => response.writeHead(200, { 'content-length': 10 }).write('0')],
  ])('close the connection of a request that is aborted %s its response', async (_, handler) => {
    const { store, server } = await storeOn(handler)
    const controller = new AbortController()
    const reading = store.get('k', undefined, controller.signal).catch((error: unknown) => error)
    const [request] = await once(server, 'request')
    // The client shares this event loop, so it has read any response a few turns later.
    for (let turn = 0; turn < 5; turn++) await nextTurn(nodeTimers)
    controller.abort(new Error('cancelled'))
    expect(await reading).toBe(controller.signal.reason)
    await expect.poll(() => request.socket.destroyed).toBe(true)
  })

  it('bound the connections, and fail active and queued requests on close', async () => {
    const { store, requests } = await storeOn(hang)
    const reads = Array.from({ length: SOCKETS_MAX + 20 }, () => getText(store, 'k').catch((error: unknown) => error))
    await expect.poll(() => requests.length).toBe(SOCKETS_MAX)
    store.close()
    for (const error of await Promise.all(reads)) expect(error).toMatchObject(failure('UNAVAILABLE', 'closed'))
    await expect.poll(() => requests.every(({ socket }) => socket.destroyed)).toBe(true)
    expect(requests).toHaveLength(SOCKETS_MAX)
  })
})

describe('downloads', () => {
  const range = respond(206, '2345', { 'content-range': 'bytes 2-5/10' })
  const cut: Handler = (request, response) =>
    response.writeHead(206, { 'content-length': 4, 'content-range': 'bytes 2-5/10' }).write('23', () => request.socket.end())
  const chunked: Handler = (_, response) => response.write('01234', () => response.end('56789'))

  it.each([
    ['is cut off', cut],
    ['is shorter than its range', respond(206, '23', { 'content-range': 'bytes 2-3/10' })],
    ['has a different range', respond(206, '0123', { 'content-range': 'bytes 0-3/10' })],
  ])('are retried if the response %s', async (_, fault) => {
    expect(await getRange((await storeOn(fault, range)).store, 2, 4)).toBe('2345')
    await expect(getRange((await storeOn(fault)).store, 2, 4)).rejects.toMatchObject({ code: 'ARCHIVE_UNAVAILABLE' })
  })

  it.each([
    ['with', respond(200, '0123456789')],
    ['without', chunked],
  ])('work if the server ignores Range, %s Content-Length', async (_, whole) => {
    const { store } = await storeOn(whole)
    expect([await getRange(store, 3, 4), await getRange(store, 6, 4), await getText(store, 'k')]).toEqual(['3456', '6789', '0123456789'])
    await expect(getRange(store, 8, 4)).rejects.toMatchObject(failure('CORRUPT', 'at least 12 bytes'))
  })

  it('refuse an object of more than 5 GiB', async () => {
    const { store } = await storeOn((_, response) => response.writeHead(200, { 'content-length': 6 * 1024 ** 3 }).flushHeaders())
    await expect(getText(store, 'k')).rejects.toThrow('at most 5 GiB')
  })

  it.each([200, 500])('stop reading an endless document with the status %d', async (status) => {
    const { store } = await storeOn((_, response) => {
      const send = (error?: Error | null): void => {
        if (!error) response.write(Buffer.alloc(1024 ** 2, ' '), send)
      }
      response.writeHead(status)
      send()
    })
    await expect(keysIn(store, 'a/')).rejects.toMatchObject({ code: expect.stringMatching(/^ARCHIVE_/) })
  })

  it('reuse one connection', async () => {
    const { store, requests } = await storeOn(range, s3Error(404, 'NoSuchKey'), stored, range)
    for (const call of [() => getRange(store, 2, 4), () => getText(store, 'k'), () => putText(store, 'k'), () => getRange(store, 2, 4)])
      await call()
    expect(new Set(requests.map(({ socket }) => socket)).size).toBe(1)
  })
})

describe('large uploads', () => {
  const receive: Handler = (request, response) =>
    void buffer(request).then((body) => (body.equals(LARGE) ? stored : s3Error(400, 'BadDigest'))(request, response))

  // The body has 64 small slices. There is a pause before each one is hashed, and before it is sent.
  it.each([
    { pausesMax: 1000, pauses: 128, name: 'pause while they hash and send, if they are paced' },
    { pausesMax: 10, pauses: 10, name: 'can change to full speed while they hash' },
    { pausesMax: 80, pauses: 80, name: 'can change to full speed while they send' },
  ])('$name', async ({ pausesMax, pauses }) => {
    const delays: number[] = []
    const after = (delayMs: number, run: () => void) => {
      if (delayMs === PAUSE_MS) delays.push(delayMs)
      return nodeTimers.after(delayMs, run)
    }
    const { endpoint, requests } = await startFake(receive)
    const store = await openS3(URL, endpoint, { ...nodeRuntime(), timers: { ...nodeTimers, after } })
    await store.put('k', [LARGE], signal, () => delays.length < pausesMax)
    expect(delays).toHaveLength(pauses)
    expect(requests.map(({ headers }) => headers['x-amz-content-sha256'])).toEqual([createHash('sha256').update(LARGE).digest('hex')])
  })

  it('end when the server rejects the headers', async () => {
    const { store, requests } = await storeOn(s3Error(403, 'InvalidAccessKeyId'))
    await expect(store.put('k', [LARGE], signal)).rejects.toMatchObject(failure('MISCONFIGURED', 'access key id'))
    await expect.poll(() => requests.map(({ socket }) => socket.destroyed)).toEqual([true])
  })

  it('report the real cause if the server resets the connection during the body', async () => {
    const { store } = await storeOn((request, response) => {
      if (request.method === 'GET') return s3Error(404, 'NoSuchBucket')(request, response)
      request.once('data', () => reset(request, response))
    })
    await expect(store.put('k', [LARGE], signal)).rejects.toMatchObject(failure('MISCONFIGURED', 'the bucket does not exist'))
  })

  it('sign the content of all their parts, and send it again in a retry', async () => {
    const { store, requests } = await storeOn(reset, receive)
    const small = Array.from({ length: 2000 }, (_, index) => LARGE.subarray(index * 10, index * 10 + 10))
    await store.put('k', [...small, LARGE.subarray(20_000)], signal)
    expect(requests).toHaveLength(2)
    expect(requests.at(-1)?.headers).toMatchObject({
      'x-amz-content-sha256': createHash('sha256').update(LARGE).digest('hex'),
      authorization: expect.stringMatching(/SignedHeaders=[^,]*x-amz-content-sha256/),
    })
  })

  it.each([
    ['when_supported', createHash('sha256').update(LARGE).digest('base64')],
    ['when_required', undefined],
  ])('have the checksum that Object Lock requires, unless it is disabled (%s)', async (mode, checksum) => {
    if (checksum === undefined) setEnvironment({ AWS_REQUEST_CHECKSUM_CALCULATION: mode })
    const { store, requests } = await storeOn(receive)
    await store.put('k', [LARGE], signal)
    expect(requests.map(({ headers }) => headers['x-amz-checksum-sha256'])).toEqual([checksum])
  })

  it('replace CopyObject if the server does not implement it', async () => {
    const { store, requests } = await storeOn(s3Error(501, 'NotImplemented'), respond(200, 'content'), stored)
    expect(await store.copy(store, 'a', 'b', signal)).toBe(true)
    expect(requests.map(({ method, url }) => `${method} ${url?.split('?')[0]}`)).toEqual([
      'PUT /acme/prod/b',
      'GET /acme/prod/a',
      'PUT /acme/prod/b',
    ])
  })
})

describe('listings', () => {
  const page = (elements: string, key = 'prod/a/1'): Handler =>
    respond(
      200,
      `<ListBucketResult>${elements}<Contents><Key>${key}</Key><Size>1</Size><LastModified>2026-01-01T00:00:00Z</LastModified></Contents></ListBucketResult>`,
    )
  const more = (token: string): string => `<IsTruncated>true</IsTruncated><NextContinuationToken>${token}</NextContinuationToken>`
  const last = '<IsTruncated>false</IsTruncated>'

  it('follow tokens past an empty page, decode only encoded keys, and skip folder markers', async () => {
    const { store, requests } = await storeOn(
      page(`${more('a+/=')}<EncodingType>url</EncodingType>`, 'prod/a/x+y%2B'),
      respond(200, `<ListBucketResult>${more('b')}</ListBucketResult>`),
      page(more('c'), 'prod/a/'),
      page(last, 'prod/a/z+%20&amp;'),
    )
    expect(await keysIn(store, 'a/')).toEqual(['a/x y+', 'a/z+%20&'])
    expect(requests[1]?.url).toContain('continuation-token=a%2B%2F%3D')
  })

  it('confirm the end if a token leads to an empty last page', async () => {
    const empty = respond(200, `<ListBucketResult>${last}</ListBucketResult>`)
    const { store, requests } = await storeOn(page(more('a')), empty, page(more('b'), 'prod/a/2'), empty)
    expect(await keysIn(store, 'a/')).toEqual(['a/1', 'a/2'])
    expect(requests.map(({ url = '' }) => /start-after=.*%2F(.*)/.exec(url)?.[1])).toEqual([undefined, undefined, '1', undefined, '2'])
  })

  it.each([
    ['no NextContinuationToken', page('<IsTruncated>true</IsTruncated>')],
    ['the same continuation token', page(more('a'))],
    ['a key outside the requested prefix', page(last, 'other/a/1')],
  ])('fail if a page has %s', async (problem, handler) => {
    await expect(keysIn((await storeOn(handler)).store, 'a/')).rejects.toMatchObject(failure('MISCONFIGURED', problem))
  })
})

describe("a clock that differs from the store's", () => {
  const skewed = s3Error(403, 'RequestTimeTooSkewed', '', { date: 'Sat, 01 Jan 2000 12:00:00 GMT' })

  it("is replaced by the store's time in the signature", async () => {
    const { store, requests } = await storeOn(skewed, stored)
    await putText(store, 'k')
    expect(requests.map(({ headers }) => String(headers['x-amz-date']).startsWith('20000101'))).toEqual([false, true])
  })

  it('is reported if the store rejects that time too', async () => {
    const { store, requests } = await storeOn(skewed)
    await expect(getText(store, 'k')).rejects.toMatchObject(failure('MISCONFIGURED', 'the clocks of this node and the store differ by'))
    expect(requests.length).toBeLessThanOrEqual(ATTEMPTS_MAX)
  })
})

describe('misconfiguration', () => {
  it.each([
    ['set archive.region=eu-west-1', s3Error(301, 'PermanentRedirect', '', { 'x-amz-bucket-region': 'eu-west-1' })],
    ['set archive.region=garage', s3Error(400, 'AuthorizationHeaderMalformed', '<Region>garage</Region>')],
    ['access is denied; grant s3:GetObject', s3Error(403, 'AccessDenied')],
    ['grant kms:GenerateDataKey', s3Error(403, 'AccessDenied', '<Message>not authorized to perform: kms:Decrypt</Message>')],
    ['token [redacted] is bad', s3Error(400, 'InvalidToken', '<Message>token hunter3\nis bad</Message>')],
    ['did not respond like an S3 server (HTTP 404)', respond(404, 'Not Found')],
  ])('is reported without a retry: %s', async (text, handler) => {
    const { store, requests } = await storeOn(handler)
    await expect(getText(store, 'k')).rejects.toMatchObject(failure('MISCONFIGURED', text))
    expect(requests).toHaveLength(1)
  })

  it('includes a web server that responds 200 to everything', async () => {
    const { store } = await storeOn(respond(200, '<!doctype html><p>Console', { 'content-type': 'text/html' }))
    for (const call of [() => putText(store, 'k'), () => getText(store, 'k'), () => store.delete('k', signal), () => keysIn(store, 'a/')])
      await expect(call()).rejects.toMatchObject(failure('MISCONFIGURED', 'did not respond like an S3 server'))
  })

  it('includes an untrusted certificate, a wrong scheme and another protocol', async () => {
    const validity = { days: 1, nowMs: Date.now() }
    const authority = createAuthority({ commonName: 'private CA', ...validity })
    const { cert, key } = issue(authority, { commonName: 'store', hosts: ['127.0.0.1'], ...validity })
    const endpoints = {
      NODE_EXTRA_CA_CERTS: `https://${await listen(https.createServer({ cert, key }))}`,
      'does not use TLS': (await startFake(hang)).endpoint.replace('http', 'https'),
      'does not use HTTP': `http://${await listen(net.createServer((socket) => socket.write('220 ready\r\n')))}`,
    }
    for (const [text, endpoint] of Object.entries(endpoints))
      await expect(putText(await openS3(URL, endpoint), 'k')).rejects.toMatchObject(failure('MISCONFIGURED', text))
  })
})

describe('the ranges of one object', () => {
  const whole = respond(200, 'abcdef')

  it('follow rotated credentials, and report a deletion without another request', async () => {
    const { store, requests } = await storeOn(whole, s3Error(400, 'ExpiredToken'), whole, s3Error(404, 'NoSuchKey'))
    await getRange(store, 0, 1)
    process.env['AWS_SESSION_TOKEN'] = 'rotated'
    expect([await getRange(store, 1, 1), await getRange(store, 2, 1)]).toEqual(['b', undefined])
    expect(requests.map(({ headers }) => headers['x-amz-security-token'])).toEqual(['hunter3', 'hunter3', 'rotated', 'rotated'])
  })
})
