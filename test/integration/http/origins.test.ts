/** Cross-origin (CORS) and DNS rebinding protection. */
import http from 'node:http'
import https from 'node:https'
import { describe, expect, it } from 'vitest'
import { clusterOf, type TestNode } from '../cluster-support.ts'
import { TOPOLOGIES } from '../topologies.ts'

interface ResponseHead {
  readonly status: number | undefined
  readonly headers: http.IncomingHttpHeaders
}

/** Like `fetch`, but can set the `host` header. */
function ask(origin: string, headers: Readonly<Record<string, string>>, method = 'GET', path = '/openapi.json'): Promise<ResponseHead> {
  return new Promise((resolve, reject) => {
    const request = (origin.startsWith('https:') ? https : http).request(`${origin}${path}`, { method, headers }, (response) => {
      response.resume().on('end', () => resolve({ status: response.statusCode, headers: response.headers }))
    })
    request.on('error', reject).end()
  })
}

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  it('S21 a cross-origin request is rejected unless its origin is allowed', async () => {
    const cluster = await deploy({ settings: { corsOrigins: ['https://console.example.com'] } })
    const own = cluster.url('')
    for (const origin of [own, 'https://console.example.com']) {
      expect(await ask(own, { ...cluster.user?.headers, origin }), origin).toMatchObject({
        status: 200,
        headers: { 'access-control-allow-origin': origin },
      })
      const preflight = await ask(own, { origin, 'access-control-request-method': 'POST' }, 'OPTIONS', '/topics/a/records')
      expect(preflight).toMatchObject({
        status: 204,
        headers: { 'access-control-allow-headers': expect.stringContaining('authorization') },
      })
    }
    for (const origin of [
      'https://example.com',
      'http://console.example.com',
      'http://127.0.0.1:1',
      'null',
      'https://console.example.com.evil.test',
    ])
      for (const method of ['GET', 'OPTIONS', 'POST']) {
        const { status, headers } = await ask(own, { ...cluster.user?.headers, origin }, method)
        expect([status, headers['access-control-allow-origin']], `${method} ${origin}`).toEqual([403, undefined])
      }
  })
})

// Only a node without authentication checks the host name. The test creates its own node, because the clients of `TOPOLOGIES` would connect
// to the advertised address.
it('S21 a request with an unknown host name, as in DNS rebinding, is rejected', async () => {
  const [node] = (await clusterOf(1, {
    advertise: [{ host: 'node-1.example.com', port: 9092 }],
    corsOrigins: ['https://console.example.com'],
  })) as [TestNode]
  await node.start()
  const { port } = node
  const own = `http://${node.address}`
  for (const host of [
    'localhost',
    '127.0.0.1',
    `[::1]:${port}`,
    'tidemark:9092',
    'Node-1.example.com:9092',
    'console.example.com',
    'a.internal',
  ])
    expect((await ask(own, { host })).status, host).toBe(200)
  for (const host of ['evil.test', `evil.test:${port}`, 'localhost.evil.test', 'evil.test.', '127.0.0.1.evil.test']) {
    expect((await ask(own, { host })).status, host).toBe(403)
    expect((await ask(own, { host, origin: `http://${host}` })).status, host).toBe(403)
    // Monitoring endpoints accept any host name. So do requests with an authorization header, because a rebinding page has no credentials.
    for (const page of ['/healthz', '/livez', '/readyz', '/metrics']) expect((await ask(own, { host }, 'GET', page)).status).toBe(200)
    expect((await ask(own, { host, authorization: 'Bearer x' })).status).toBe(200)
  }
})
