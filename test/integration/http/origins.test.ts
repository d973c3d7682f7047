/** Cross-origin (CORS) and DNS rebinding protection. */
import http from 'node:http'
import https from 'node:https'
import { describe, expect, it } from 'vitest'
import { openConsole } from '../../../cli/console-files.ts'
import { connect } from '../../../client/index.ts'
import { ADMIN, AS_ADMIN, guardedNodes, sessionAt, showing } from '../auth/auth-support.ts'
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
      resolve({ status: response.statusCode, headers: response.headers })
      response.destroy()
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

// The test creates its own node, because the clients of `TOPOLOGIES` would connect to the advertised address.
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
    // Monitoring endpoints accept any host name.
    for (const page of ['/healthz', '/livez', '/readyz', '/metrics']) expect((await ask(own, { host }, 'GET', page)).status).toBe(200)
  }
})

describe('a request with an unknown host name', () => {
  const HOST = { host: 'unknown.example.com' }
  const UNVERIFIABLE = [showing('x'), { authorization: 'Basic eDp5' }, { authorization: 'x' }, { authorization: '' }]
  /** One request for each kind of entry point, with its status once it has passed the check. */
  const ENTRY_POINTS = [
    { path: '/openapi.json', status: 200 },
    { path: '/', status: 200 },
    { path: '/console/session', status: 200 },
    { path: '/topics/t/records', status: 200 },
    { path: '/topics/t/records', headers: { accept: 'text/event-stream' }, status: 200 },
    { path: '/nodes/1/topics/t/records', status: 200 },
    // These requests have no body.
    { path: '/tidemark.v1.Cluster/DescribeCluster', method: 'POST', status: 400 },
    { path: '/tidemark.v1.Access/Authenticate', method: 'POST', status: 400 },
  ]
  const PASSED = ENTRY_POINTS.map(({ status }) => status)
  const all = (status: number): number[] => ENTRY_POINTS.map(() => status)

  async function statuses({ address }: TestNode, headers: Readonly<Record<string, string>>, query = ''): Promise<unknown[]> {
    const responses = ENTRY_POINTS.map((one) =>
      ask(`http://${address}`, { ...HOST, ...one.headers, ...headers }, one.method, one.path + query),
    )
    return (await Promise.all(responses)).map(({ status }) => status)
  }

  async function started(mode: 'off' | 'optional' | 'required', allowsAnonymous = false): Promise<TestNode> {
    const [node] = (await (mode === 'off' ? clusterOf(1) : guardedNodes(1, { mode }))) as [TestNode]
    await node.start({ openConsole })
    await using tm = await connect(node.address, { auth: ADMIN })
    await tm.admin.createTopic('t', { partitions: 1 })
    if (allowsAnonymous) await tm.admin.rules.add([{ user: 'ANONYMOUS', operation: 'read', topic: 't' }])
    return node
  }

  it('is rejected with any credentials if authentication is off', async () => {
    const node = await started('off')
    expect(await statuses(node, { host: 'localhost', ...showing('x') })).toEqual(PASSED)
    for (const headers of [{}, AS_ADMIN, ...UNVERIFIABLE]) expect(await statuses(node, headers)).toEqual(all(403))
  })

  it.each(['optional', 'required'] as const)('needs valid credentials if auth.mode is %s and anonymous access is allowed', async (mode) => {
    const node = await started(mode, true)
    const token = await sessionAt(node, ADMIN)
    for (const headers of [AS_ADMIN, showing(token)]) expect(await statuses(node, headers)).toEqual(PASSED)
    expect(await statuses(node, { cookie: `token=${token}` }, `?access_token=${token}`)).toEqual(all(403))
    expect(await statuses(node, showing('x'))).toEqual(all(401))
  })

  it('reaches the login if anonymous access is not allowed, but is not forwarded without valid credentials', async () => {
    const node = await started('required')
    expect(await statuses(node, AS_ADMIN)).toEqual(PASSED)
    expect(await statuses(node, {})).toEqual([200, 200, 401, 401, 401, 401, 401, 400])
    // The target node would serve this page to an anonymous client.
    const forwarded = async (path: string, headers = {}) =>
      (await ask(`http://${node.address}`, { ...HOST, ...headers }, 'GET', path)).status
    expect([await forwarded('/nodes/1/openapi.json'), await forwarded('/nodes/1/openapi.json', showing('x'))]).toEqual([401, 401])
    expect(await forwarded('/nodes/1/livez')).toBe(200)
  })
})
