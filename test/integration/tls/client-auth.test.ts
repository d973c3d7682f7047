/** Client certificates over repeated connections. test/e2e/package.test.ts also runs this file on the oldest supported Node.js. */
import { once } from 'node:events'
import tls from 'node:tls'
import { describe, expect, it, vi } from 'vitest'
import { Guard } from '../../../broker/access/guard.ts'
import type { AuthSettings, TlsSettings } from '../../../broker/config/node-config.ts'
import { createAuthority, type Issued } from '../../../cli/security/certificate-maker.ts'
import { der, type Subject, withSubject } from '../../broker/access/certificate-support.ts'
import { AS_ADMIN, guardedNodes } from '../auth/auth-support.ts'
import { clusterOf, type TestNode } from '../cluster-support.ts'
import { authority, certificate, giveCertificate, recordLog, writeFile } from '../tls-support.ts'
import { NEVER_MS } from '../../support/timeouts.ts'

const VERSIONS = ['TLSv1.2', 'TLSv1.3'] as const

/** Sends each request on a new connection, and offers the TLS session of the previous one. */
class ResumingClient {
  wasResumed = false
  session: Buffer | undefined
  readonly #node: TestNode
  readonly #options: tls.ConnectionOptions

  constructor(node: TestNode, maxVersion: tls.SecureVersion, identity?: Issued) {
    this.#node = node
    this.#options = { ca: authority.cert, maxVersion, ...identity }
  }

  /** Resolves with the raw HTTP response, which is empty if the node closes the connection. */
  async get(path: string, authorization?: string): Promise<string> {
    const socket = tls.connect(this.#node.port, '127.0.0.1', { ...this.#options, session: this.session })
    socket.on('session', (session) => (this.session = session))
    await once(socket, 'secureConnect')
    this.wasResumed = socket.isSessionReused()
    const headers = ['host: localhost', 'connection: close', ...(authorization === undefined ? [] : [`authorization: ${authorization}`])]
    socket.write(`GET ${path} HTTP/1.1\r\n${headers.join('\r\n')}\r\n\r\n`)
    let response = ''
    socket.on('data', (bytes) => (response += String(bytes))).on('error', () => {})
    await new Promise((resolve) => socket.once('close', resolve))
    return response
  }
}

async function startNode(clientAuth: TlsSettings['clientAuth'], auth?: Partial<AuthSettings>): Promise<TestNode> {
  const [node] = (await (auth === undefined ? clusterOf(1) : guardedNodes(1, auth))) as [TestNode]
  await giveCertificate(node, { clientAuth })
  await node.start()
  return node
}

function clientCertificate(commonName: string, issuer = authority): Issued {
  return certificate({ commonName, hosts: [] }, issuer)
}

async function expectRepeatedly(client: ResumingClient, expected: RegExp, authorization?: string): Promise<void> {
  for (const connection of [1, 2, 3]) expect(await client.get('/metrics', authorization), `connection ${connection}`).toMatch(expected)
}

const OK = /^HTTP\/1.1 200 /
const UNAUTHENTICATED = /^HTTP\/1.1 401 /
const FORBIDDEN = /^HTTP\/1.1 403 /
const NO_CERTIFICATE = /^HTTP\/1.1 400 .*UNAUTHENTICATED: the node requires a client certificate/s
const UNTRUSTED = /^HTTP\/1.1 400 .*UNAUTHENTICATED: the node does not trust the client certificate/s

describe.each(VERSIONS)('a client that offers its previous %s session', (version) => {
  it('needs a trusted certificate on every connection with client_auth=need', async () => {
    const node = await startNode('need')
    const foreign = clientCertificate('app', createAuthority({ commonName: 'foreign', days: 1, nowMs: Date.now() }))
    await expectRepeatedly(new ResumingClient(node, version), NO_CERTIFICATE)
    await expectRepeatedly(new ResumingClient(node, version, foreign), UNTRUSTED)
    await expectRepeatedly(new ResumingClient(node, version, clientCertificate('app')), OK)
  })

  it('is the same principal on every connection with client_auth=want', async () => {
    const node = await startNode('want', {})
    await expectRepeatedly(new ResumingClient(node, version), OK, AS_ADMIN.authorization)
    await expectRepeatedly(new ResumingClient(node, version), UNAUTHENTICATED)
    await expectRepeatedly(new ResumingClient(node, version, clientCertificate('app')), FORBIDDEN)
    const admin = new ResumingClient(node, version, clientCertificate('admin'))
    await expectRepeatedly(admin, OK)
    // A client that offers the admin's TLS session but has no certificate is not authenticated.
    const withoutKey = new ResumingClient(node, version)
    withoutKey.session = admin.session
    await expectRepeatedly(withoutKey, UNAUTHENTICATED)
  })

  it('resumes it with client_auth=none', async () => {
    const client = new ResumingClient(await startNode('none'), version)
    await expectRepeatedly(client, OK)
    expect(client.wasResumed).toBe(true)
  })
})

it('rejects a returning client after its CA was removed from tls.ca', async () => {
  const node = await startNode('need')
  const clients = VERSIONS.map((version) => new ResumingClient(node, version, clientCertificate('app')))
  for (const client of clients) await expectRepeatedly(client, OK)
  const replacement = createAuthority({ commonName: 'replacement', days: 30, nowMs: Date.now() })
  await writeFile(node.files, '/certs/ca.pem', replacement.cert)
  const newClient = new ResumingClient(node, 'TLSv1.3', clientCertificate('app', replacement))
  await expect.poll(() => newClient.get('/metrics')).toMatch(OK)
  for (const client of clients) await expectRepeatedly(client, UNTRUSTED)
})

it('closes only the affected connection when accepting it throws', async () => {
  const [node] = (await guardedNodes(1)) as [TestNode]
  const log = recordLog(node)
  node.limits = { handshakeTimeoutMs: NEVER_MS }
  await giveCertificate(node, { clientAuth: 'want' })
  await node.start()
  const client = new ResumingClient(node, 'TLSv1.3', clientCertificate('admin'))
  const certified = vi.spyOn(Guard.prototype, 'certified').mockImplementationOnce(() => {
    throw new Error('injected failure')
  })
  expect(await client.get('/metrics')).toBe('')
  certified.mockRestore()
  expect(log).toContainEqual(expect.objectContaining({ event: 'tls.failed', reason: 'injected failure' }))
  expect(await client.get('/metrics')).toMatch(OK)
})

describe('the principal of a certificate', () => {
  const respond = (node: TestNode, subject: Subject): Promise<string> =>
    new ResumingClient(node, 'TLSv1.3', withSubject(certificate(), authority, subject)).get('/metrics')

  it('is the complete subject with auth.certificate_user=subject', async () => {
    const node = await startNode('want', { certificateUser: 'subject', admins: ['CN=root,O=shop'] })
    const [shop, root] = [['O', 'shop'] as const, ['CN', 'root'] as const]
    expect(await respond(node, [[shop], [root]])).toMatch(OK)
    const others: Subject[] = [[[root], [shop]], [[root, shop]], [[['DC', 'test']], [shop], [root]], [[['CN', 'root,O=shop']]]]
    for (const subject of others) expect(await respond(node, subject), JSON.stringify(subject)).toMatch(FORBIDDEN)
    expect(await respond(node, [])).toMatch(UNAUTHENTICATED)
  })

  it('is anonymous with auth.certificate_user=common-name unless the subject has exactly one readable CN', async () => {
    const node = await startNode('want', {})
    const bitString = der(0x03, Buffer.from([0, 0xff]))
    const subjects: Subject[] = [[], [[['O', 'admin']]], [[['CN', 'app']], [['CN', 'admin']]], [[['CN', bitString]]]]
    for (const subject of subjects) expect(await respond(node, subject), JSON.stringify(subject)).toMatch(UNAUTHENTICATED)
    expect(await respond(node, [[['O', 'shop']], [['CN', 'admin']]])).toMatch(OK)
  })
})
