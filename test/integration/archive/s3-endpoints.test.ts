/** Where the S3 store sends its requests: endpoints, addressing and proxies. No request leaves loopback. */
import { randomBytes } from 'node:crypto'
import https from 'node:https'
import { Readable } from 'node:stream'
import { buffer } from 'node:stream/consumers'
import { getCACertificates, setDefaultCACertificates } from 'node:tls'
import { inspect } from 'node:util'
import { S3Client } from '@aws-sdk/client-s3'
import type { HttpRequest } from '@smithy/core/protocols'
import { beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest'
import type { StoreOptions } from '../../../broker/archive/store/object-store.ts'
import { SOCKETS_MAX } from '../../../broker/archive/store/s3-sdk.ts'
import { getText, putText, signal } from '../../broker/archive/store-contract.ts'
import { NO_AWS_CREDENTIALS } from '../../support/s3-server.ts'
import { authority, certificate } from '../tls-support.ts'
import { listen, respond, startFake, startProxy } from './fake-s3.ts'
import { openS3, setEnvironment } from './s3-support.ts'

const stored = respond(200, '', { etag: '"1"' })

beforeEach(() => setEnvironment({ ...NO_AWS_CREDENTIALS, AWS_ACCESS_KEY_ID: 'key', AWS_SECRET_ACCESS_KEY: 'secret' }))

describe('the URL of a request', () => {
  /** Returns the URL of the bucket, without sending a request. */
  async function urlOf(bucket: string, options: Partial<StoreOptions> = {}): Promise<string> {
    // If an SDK release bypasses the mock below, its requests end at this proxy.
    const { endpoint } = await startFake(respond(403))
    setEnvironment({ HTTP_PROXY: endpoint, HTTPS_PROXY: endpoint })
    const handler: { handle(request: HttpRequest): Promise<unknown> } = Object.getPrototypeOf(new S3Client().config.requestHandler)
    const response = { statusCode: 200, headers: { 'content-length': '0' }, body: Readable.from([]) }
    const send = vi.spyOn(handler, 'handle').mockResolvedValue({ response })
    onTestFinished(() => send.mockRestore())
    await getText(await openS3(`s3://${bucket}`, undefined, undefined, options), 'a b/(ü)+')
    const { protocol, hostname, port, path, headers } = send.mock.lastCall?.[0] ?? {}
    expect(headers?.['authorization']).toContain(`/${options.region ?? 'us-east-1'}/s3/`)
    return `${protocol}//${hostname}${port === undefined ? '' : `:${port}`}${path}`.replace(/\/a%20b\/%28%C3%BC%29%2B(\?.*)?$/, '')
  }

  it.each([
    ['acme', { region: 'eu-west-1' }, 'https://acme.s3.eu-west-1.amazonaws.com'],
    ['acme.eu', {}, 'https://s3.us-east-1.amazonaws.com/acme.eu'],
    ['acme', { region: 'cn-north-1' }, 'https://acme.s3.cn-north-1.amazonaws.com.cn'],
    ['acme', { addressing: 'path' }, 'https://s3.us-east-1.amazonaws.com/acme'],
    ['acme', { endpoint: 'http://127.0.0.1:9000', region: 'auto' }, 'http://127.0.0.1:9000/acme'],
    ['a_b', { endpoint: 'http://[::1]:9000', region: 'my_site' }, 'http://[::1]:9000/a_b'],
    ['acme', { endpoint: 'https://store.test' }, 'https://store.test/acme'],
    ['acme', { endpoint: 'https://store.test', addressing: 'virtual' }, 'https://acme.store.test'],
  ] as const)('for the bucket %s with %j is %s', async (bucket, options, url) => {
    expect(await urlOf(bucket, options)).toBe(url)
  })

  it('comes from archive.endpoint, or else AWS_ENDPOINT_URL_S3, or else AWS_ENDPOINT_URL', async () => {
    setEnvironment({ AWS_ENDPOINT_URL: 'http://all.test' })
    expect(await urlOf('acme')).toBe('http://all.test/acme')
    setEnvironment({ AWS_ENDPOINT_URL_S3: 'http://s3.test' })
    expect(await urlOf('acme')).toBe('http://s3.test/acme')
    expect(await urlOf('acme', { endpoint: 'http://own.test' })).toBe('http://own.test/acme')
  })

  it.each(['store.test:9000', '127.0.0.1:9000'])('is refused if AWS_ENDPOINT_URL is %s', async (text) => {
    setEnvironment({ AWS_ENDPOINT_URL: text })
    await expect(urlOf('acme')).rejects.toMatchObject({
      code: 'ARCHIVE_MISCONFIGURED',
      message: expect.stringContaining('AWS_ENDPOINT_URL'),
    })
  })
})

describe('a proxy', () => {
  it.each([
    ['HTTP_PROXY', 'http://', '', 1],
    ['http_proxy', '', '', 1],
    ['HTTP_PROXY', 'http://', 'other.test, 127.0.0.1', 0],
    ['HTTPS_PROXY', 'http://', '', 0],
  ])('in %s with the scheme %j and NO_PROXY=%j gets %d plain requests', async (name, scheme, NO_PROXY, count) => {
    const { endpoint, requests } = await startFake(stored)
    const proxy = await startProxy(endpoint)
    setEnvironment({ [name]: proxy.endpoint.replace('http://', scheme), NO_PROXY })
    await putText(await openS3('s3://acme', endpoint), 'k')
    expect([requests.length, proxy.requests.length]).toEqual([1, count])
  })

  it('in HTTPS_PROXY opens a bounded number of authenticated tunnels, which are reused', async () => {
    const trusted = getCACertificates('default')
    setDefaultCACertificates([...trusted, authority.cert])
    onTestFinished(() => setDefaultCACertificates(trusted))
    const content = randomBytes(100_000)
    const { cert, key } = certificate()
    const server = https.createServer(
      { cert, key },
      (request, response) => void buffer(request).then((body) => (body.equals(content) ? stored : respond(400))(request, response)),
    )
    const endpoint = `https://${await listen(server)}`
    const proxy = await startProxy(endpoint)
    setEnvironment({ HTTPS_PROXY: proxy.endpoint.replace('//', '//user:hunter2@') })
    const store = await openS3('s3://acme', endpoint)
    await Promise.all(Array.from({ length: 2 * SOCKETS_MAX }, () => store.put('k', [content], signal)))
    expect(proxy.requests.length).toBeLessThanOrEqual(SOCKETS_MAX)
    expect(proxy.requests[0]).toMatchObject({ method: 'CONNECT', headers: { 'proxy-authorization': `Basic ${btoa('user:hunter2')}` } })
  })

  it.each([
    ['http', '', 'the proxy requires authentication'],
    ['https', '', 'check HTTPS_PROXY'],
    ['https', ':port', 'HTTPS_PROXY must be a URL'],
  ])('that fails for %s%s is reported without its password', async (scheme, suffix, text) => {
    const { endpoint, server } = await startFake(respond(407))
    server.on('connect', (_, socket) => socket.end('HTTP/1.1 407 Proxy Authentication Required\r\n\r\n'))
    setEnvironment({ [`${scheme.toUpperCase()}_PROXY`]: endpoint.replace('//', '//user:hunter2@') + suffix })
    const opening = openS3('s3://acme', (await startFake(stored)).endpoint.replace('http', scheme))
    const error = inspect(await opening.then((store) => putText(store, 'k')).catch((caught: unknown) => caught))
    expect(error).toContain(text)
    expect(error).not.toContain('hunter2')
  })
})
