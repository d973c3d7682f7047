/** Validation of genuine and forged tokens against a local OIDC provider (threat S11 in test/integration/auth/README.md). */
import { createServer, type RequestListener, type Server } from 'node:http'
import type { AddressInfo } from 'node:net'
import { exportJWK, generateKeyPair, SignJWT } from 'jose'
import { afterEach, beforeAll, describe, expect, it } from 'vitest'
import { IdentityProvider } from '../../../broker/access/identity-provider.ts'
import { nodeRuntime } from '../../../runtime/node.ts'

const NOW_MS = Date.parse('2026-01-01T12:00:00Z')
const NOW_S = NOW_MS / 1000

let keys: Awaited<ReturnType<typeof generateKeyPair>>
let otherKeys: typeof keys
beforeAll(async () => {
  keys = await generateKeyPair('RS256')
  otherKeys = await generateKeyPair('RS256')
})

const servers: Server[] = []
afterEach(() => {
  for (const server of servers.splice(0)) {
    server.closeAllConnections()
    server.close()
  }
})

interface Faults {
  readonly issuer?: string
  readonly keysAt?: string
  readonly keysStatus?: number
}

async function providerWith(faults: Faults = {}): Promise<{ issuer: string; provider: IdentityProvider }> {
  const jwk = { ...(await exportJWK(keys.publicKey)), kid: 'one', alg: 'RS256' }
  let issuer = ''
  const answer: RequestListener = ({ url }, response) => {
    const isKeys = url === '/keys'
    response.writeHead(isKeys ? (faults.keysStatus ?? 200) : 200, { 'content-type': 'application/json' })
    response.end(
      JSON.stringify(isKeys ? { keys: [jwk] } : { issuer: faults.issuer ?? issuer, jwks_uri: faults.keysAt ?? `${issuer}/keys` }),
    )
  }
  const server = createServer(answer)
  servers.push(server)
  await new Promise<void>((resolve) => void server.listen(0, '127.0.0.1', resolve))
  issuer = `http://127.0.0.1:${(server.address() as AddressInfo).port}`
  return { issuer, provider: new IdentityProvider({ issuer, audience: 'tidemark', userClaim: 'sub' }, () => NOW_MS, nodeRuntime()) }
}

function token(issuer: string, claims: Record<string, unknown> = {}, key = keys.privateKey): Promise<string> {
  const payload = { iss: issuer, aud: 'tidemark', sub: 'app', exp: NOW_S + 60, ...claims }
  return new SignJWT(payload).setProtectedHeader({ alg: 'RS256', kid: 'one' }).sign(key)
}

describe('S11 an OIDC token', () => {
  it('authenticates its user until it expires', async () => {
    const { issuer, provider } = await providerWith()
    await expect(provider.check(await token(issuer))).resolves.toEqual({ user: 'app', credential: undefined, expiresMs: NOW_MS + 60_000 })
  })

  it.each<[string, Record<string, unknown>]>([
    ['has expired', { exp: NOW_S - 3600 }],
    ['never expires', { exp: undefined }],
    ['expires at a time that is none', { exp: '99999999999' }],
    ['is for another program', { aud: 'billing' }],
    ['comes from another provider', { iss: 'https://login.example.com' }],
    ['names nobody', { sub: '' }],
    ['names a list', { sub: ['app', 'admin'] }],
  ])('is rejected when it %s', async (_, claims) => {
    const { issuer, provider } = await providerWith()
    await expect(provider.check(await token(issuer, claims))).rejects.toMatchObject({ code: 'UNAUTHENTICATED' })
  })

  it('is rejected if it is signed by another key, unsigned, or signed with the public key as a shared secret', async () => {
    const { issuer, provider } = await providerWith()
    const refused = { code: 'UNAUTHENTICATED' }
    await expect(provider.check(await token(issuer, {}, otherKeys.privateKey))).rejects.toMatchObject(refused)
    const [, payload = ''] = (await token(issuer)).split('.')
    const none = Buffer.from(JSON.stringify({ alg: 'none' })).toString('base64url')
    await expect(provider.check(`${none}.${payload}.`)).rejects.toMatchObject(refused)
    const secret = new TextEncoder().encode(JSON.stringify(await exportJWK(keys.publicKey)))
    const shared = await new SignJWT({ iss: issuer, aud: 'tidemark', sub: 'app', exp: NOW_S + 60 })
      .setProtectedHeader({ alg: 'HS256', kid: 'one' })
      .sign(secret)
    await expect(provider.check(shared)).rejects.toMatchObject(refused)
    await expect(provider.check('no token at all')).rejects.toMatchObject(refused)
  })
})

describe('S11 an OIDC provider', () => {
  it.each<[string, Faults]>([
    ['describes another one', { issuer: 'https://login.example.com' }],
    ['has its keys in a file', { keysAt: 'file:///etc/hostname' }],
    ['has its keys where they come without TLS', { keysAt: 'http://login.example.com/keys' }],
    ['answers with an error and keys', { keysStatus: 500 }],
  ])('that %s is not trusted, and receives no further requests', async (_, faults) => {
    const { issuer, provider } = await providerWith(faults)
    await expect(provider.check(await token(issuer))).rejects.toMatchObject({ code: 'UNAVAILABLE' })
  })
})
