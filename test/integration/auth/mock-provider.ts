/** An OIDC provider on 127.0.0.1 whose keys and availability the test controls. It is closed after the test. */
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { exportJWK, generateKeyPair, type JWK, SignJWT } from 'jose'
import { onTestFinished } from 'vitest'
import type { OidcSettings } from '../../../broker/config/node-config.ts'

export interface SigningKey {
  readonly jwk: JWK
  sign(claims: Record<string, unknown>): Promise<string>
}

export class MockProvider {
  issuer = ''
  published: readonly SigningKey[] = []
  isDown = false
  /** The number of requests for the discovery document. A node sends one for each attempt to fetch the keys. */
  fetchCount = 0

  static async start(): Promise<MockProvider> {
    const provider = new MockProvider()
    const server = createServer(({ url }, response) => {
      const { issuer, published, isDown } = provider
      if (url !== '/keys') provider.fetchCount++
      const body = url === '/keys' ? { keys: published.map(({ jwk }) => jwk) } : { issuer, jwks_uri: `${issuer}/keys` }
      response.writeHead(isDown ? 503 : 200, { 'content-type': 'application/json' }).end(JSON.stringify(body))
    })
    onTestFinished(() => {
      server.closeAllConnections()
      server.close()
    })
    await once(server.listen(0, '127.0.0.1'), 'listening')
    provider.issuer = `http://127.0.0.1:${(server.address() as AddressInfo).port}`
    return provider
  }

  get settings(): OidcSettings {
    return { issuer: this.issuer, audience: 'tidemark', userClaim: 'sub' }
  }

  /** Creates and publishes a key. */
  async addKey(kid?: string): Promise<SigningKey> {
    const { publicKey, privateKey } = await generateKeyPair('ES256')
    const header = { alg: 'ES256', ...(kid !== undefined && { kid }) }
    const key: SigningKey = {
      jwk: { ...(await exportJWK(publicKey)), ...header },
      sign: (claims) =>
        new SignJWT({ iss: this.issuer, aud: 'tidemark', sub: 'app', ...claims }).setProtectedHeader(header).sign(privateKey),
    }
    this.published = [...this.published, key]
    return key
  }
}
