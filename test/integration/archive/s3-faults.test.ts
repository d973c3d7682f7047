/** The S3 store against scripted servers: throttling, stalls, damaged responses and misconfiguration. */
import { createHash, randomBytes } from 'node:crypto'
import { once } from 'node:events'
import https from 'node:https'
import net from 'node:net'
import { buffer } from 'node:stream/consumers'
import { beforeEach, describe, expect, it } from 'vitest'
import { SOCKETS_MAX, STALL_TIMEOUT_SECONDS } from '../../../broker/archive/store/http-pool.ts'
import type { ObjectStore } from '../../../broker/archive/store/object-store.ts'
import { ATTEMPTS_MAX } from '../../../broker/archive/store/s3-client.ts'
import { createAuthority, issue } from '../../../cli/security/certificate-maker.ts'
import type { Runtime } from '../../../runtime/runtime.ts'
import { getText, keysIn, putText, signal } from '../../broker/archive/store-contract.ts'
import { freePort } from '../../support/node-process.ts'
import { NO_AWS_CREDENTIALS } from '../../support/s3-server.ts'
import { type Handler, listen, respond, s3Error, startFake } from './fake-s3.ts'
import { openS3, setEnvironment, withoutBackoff } from './s3-support.ts'

const URL = 's3://acme/prod'
const LARGE = randomBytes(8 * 1024 ** 2)
const stored = respond(200, '', { etag: '"1"' })
const reset: Handler = (request) => request.socket.resetAndDestroy()
const hang: Handler = () => {}

beforeEach(() =>
  setEnvironment({ ...NO_AWS_CREDENTIALS, AWS_ACCESS_KEY_ID: 'key', AWS_SECRET_ACCESS_KEY: 'hunter2', AWS_SESSION_TOKEN: 'hunter3' }),
)

async function storeOn(...handlers: Handler[]) {
  const fake = await startFake(...handlers)
  const delays: number[] = []
  return { ...fake, delays, store: await openS3(URL, fake.endpoint, withoutBackoff(delays)) }
}

function failure(code: string, text: string): object {
  return { code: `ARCHIVE_${code}`, message: expect.stringContaining(text) }
}

async function getRange(store: ObjectStore, start: number, length: number): Promise<string | undefined> {
  return (await store.get('k', { start, length }, signal))?.toString()
}

/** A runtime whose periodic timers and monotonic clock advance only through `pass`. */
function manualTime(): { runtime: Runtime; pass: (seconds: number) => void } {
  const base = withoutBackoff()
  const periodic = new Set<() => void>()
  let nowMs = 0
  const every = (_: number, run: () => void) => {
    periodic.add(run)
    return { cancel: () => void periodic.delete(run) }
  }
  return {
    runtime: { ...base, clock: { now: base.clock.now, monotonic: () => nowMs }, timers: { ...base.timers, every } },
    pass(seconds) {
      nowMs += seconds * 1000
      for (let second = 0; second < seconds; second++) for (const run of periodic) run()
    },
  }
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
    const { store, requests } = await storeOn(fault, fault, stored)
    await putText(store, 'k')
    expect(requests).toHaveLength(3)
  })

  it('honour Retry-After, and end with an error that names throttling', async () => {
    const { store, requests, delays } = await storeOn(s3Error(503, 'SlowDown', '', { 'retry-after': '2' }))
    await expect(getText(store, 'k')).rejects.toMatchObject(failure('UNAVAILABLE', `GetObject ${URL}/k: the store is throttling`))
    expect(requests).toHaveLength(ATTEMPTS_MAX)
    expect(Math.min(...delays)).toBeGreaterThan(2000)
  })

  it('back off for less than a second in total if the connection is refused', async () => {
    const delays: number[] = []
    const store = await openS3(URL, `http://127.0.0.1:${await freePort()}`, withoutBackoff(delays))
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
  it('fail a stalled request after one retry', async () => {
    const { runtime, pass } = manualTime()
    const { endpoint, requests } = await startFake(() => pass(STALL_TIMEOUT_SECONDS))
    const store = await openS3(URL, endpoint, runtime)
    await expect(store.put('k', [LARGE], signal)).rejects.toMatchObject(failure('UNAVAILABLE', 'no progress for 30 s'))
    expect(requests).toHaveLength(2)
  })

  it('do not limit the duration of a transfer that makes progress', async () => {
    const { runtime, pass } = manualTime()
    const { endpoint, requests } = await startFake((_, response) => {
      response.writeHead(200, { 'content-length': 10 })
      const send = (digit: number): void => {
        pass(STALL_TIMEOUT_SECONDS / 3)
        // The client shares this event loop, so it has read the byte two turns later.
        if (digit < 9) response.write(String(digit), () => setImmediate(() => setImmediate(send, digit + 1)))
        else response.end('9')
      }
      send(0)
    })
    expect(await getText(await openS3(URL, endpoint, runtime), 'k')).toBe('0123456789')
    expect(requests).toHaveLength(1)
  })

  it('close the connection of an aborted request', async () => {
    const { store, server } = await storeOn(hang)
    const controller = new AbortController()
    const reading = store.get('k', undefined, controller.signal).catch((error: unknown) => error)
    const [request] = await once(server, 'request')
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

  // The body has 64 small slices. There is a pause before each one is hashed, and between two writes.
  it.each([
    { pausesMax: 1000, pauses: 127, name: 'pause while they hash and send, if they are paced' },
    { pausesMax: 10, pauses: 10, name: 'can change to full speed while they hash' },
    { pausesMax: 80, pauses: 80, name: 'can change to full speed while they send' },
  ])('$name', async ({ pausesMax, pauses }) => {
    const { store, delays, requests } = await storeOn((request, response) => {
      response.writeContinue()
      receive(request, response)
    })
    await store.put('k', [LARGE], signal, () => delays.length < pausesMax)
    expect(delays).toHaveLength(pauses)
    expect(requests.map(({ headers }) => headers['x-amz-content-sha256'])).toEqual([createHash('sha256').update(LARGE).digest('hex')])
  })

  it('send no body to a server that rejects the headers', async () => {
    const { store, requests } = await storeOn(s3Error(403, 'InvalidAccessKeyId'))
    await expect(store.put('k', [LARGE], signal)).rejects.toMatchObject(failure('MISCONFIGURED', 'access key id'))
    expect(requests.map(({ socket }) => socket.bytesRead < 2000)).toEqual([true])
  })

  it('report the real cause if the server resets the connection during the body', async () => {
    const { store } = await storeOn((request, response) => {
      if (request.method === 'GET') return s3Error(404, 'NoSuchBucket')(request, response)
      response.writeContinue()
      request.once('data', () => reset(request, response))
    })
    await expect(store.put('k', [LARGE], signal)).rejects.toMatchObject(failure('MISCONFIGURED', 'the bucket does not exist'))
  })

  it.each([
    ['ignores', [receive]],
    ['rejects', [respond(417), receive]],
  ])('succeed if the server %s Expect: 100-continue', async (_, handlers) => {
    const { store, requests } = await storeOn(...handlers)
    const small = Array.from({ length: 2000 }, (_, index) => LARGE.subarray(index * 10, index * 10 + 10))
    await store.put('k', [...small, LARGE.subarray(20_000)], signal)
    expect(requests.map(({ headers }) => headers.expect)).toEqual(['100-continue', undefined].slice(0, handlers.length))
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
    expect(requests).toHaveLength(2)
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

  it('share a signature for ten seconds', async () => {
    const { endpoint, requests } = await startFake(whole)
    const { runtime, pass } = manualTime()
    const store = await openS3(URL, endpoint, runtime)
    expect([await getRange(store, 0, 2), await getRange(store, 2, 3)]).toEqual(['ab', 'cde'])
    await store.get('other', { start: 0, length: 1 }, signal)
    pass(10)
    expect(await getRange(store, 5, 1)).toBe('f')
    expect(requests.map(({ headers }) => headers.range)).toEqual(['bytes=0-1', 'bytes=2-4', 'bytes=0-0', 'bytes=5-5'])
    const signatures = requests.map(({ headers }) => headers.authorization)
    expect(signatures.map((signature) => signatures.indexOf(signature))).toEqual([0, 0, 2, 3])
  })

  it('follow rotated credentials, and report a deletion without another request', async () => {
    const { store, requests } = await storeOn(whole, s3Error(400, 'ExpiredToken'), whole, s3Error(404, 'NoSuchKey'))
    await getRange(store, 0, 1)
    process.env['AWS_SESSION_TOKEN'] = 'rotated'
    expect([await getRange(store, 1, 1), await getRange(store, 2, 1)]).toEqual(['b', undefined])
    expect(requests.map(({ headers }) => headers['x-amz-security-token'])).toEqual(['hunter3', 'hunter3', 'rotated', 'rotated'])
  })
})
