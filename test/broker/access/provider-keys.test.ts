/** OIDC token validation during key rotations and provider outages, and the audience check for Amazon Cognito tokens. */
import { expect, it } from 'vitest'
import { IdentityProvider } from '../../../broker/access/identity-provider.ts'
import { FETCH_INTERVAL_MS, KEYS_FRESH_MS, KEYS_USABLE_MS } from '../../../broker/access/provider-keys.ts'
import type { TidemarkError } from '../../../protocol/errors.ts'
import { nodeRuntime } from '../../../runtime/node.ts'
import { MockProvider, type SigningKey } from '../../integration/auth/mock-provider.ts'
import { VirtualTime } from '../../sim/virtual-time.ts'

async function setUp() {
  const mock = await MockProvider.start()
  const time = new VirtualTime()
  const provider = new IdentityProvider(mock.settings, () => time.now(), { ...nodeRuntime(), clock: time, timers: time })
  /** Signs a token with `key` and validates it. Resolves with the user name, or with the error code if the token is rejected. */
  const check = async (key: SigningKey, claims: Record<string, unknown> = {}): Promise<string> =>
    provider.check(await key.sign({ exp: time.now() / 1000 + 3600, ...claims })).then(
      ({ user }) => user,
      ({ code }: TidemarkError) => code,
    )
  return { mock, time, check }
}

it.each([
  ['with key ids', 'old', 'new'],
  ['without key ids', undefined, undefined],
])('accepts a new key at once and rejects a withdrawn one after the cache expires, %s', async (_, oldId, newId) => {
  const { mock, time, check } = await setUp()
  const old = await mock.addKey(oldId)
  expect(await check(old)).toBe('app')
  const next = await mock.addKey(newId)
  await time.advance(FETCH_INTERVAL_MS)
  expect([await check(next), await check(old)]).toEqual(['app', 'app'])
  mock.published = [next]
  await time.advance(KEYS_FRESH_MS)
  expect(await check(next)).toBe('app')
  await time.advance(FETCH_INTERVAL_MS)
  expect(await check(old)).toBe('UNAUTHENTICATED')
})

it('tokens with an unknown key wait for the next fetch, and fetches are rate-limited', async () => {
  const { mock, time, check } = await setUp()
  await check(await mock.addKey('old'))
  const next = await mock.addKey('new')
  const results: string[] = []
  for (let count = 0; count < 20; count++) void check(next).then((result) => results.push(result))
  await check(mock.published[0] as SigningKey)
  expect(mock.fetchCount).toBe(1)
  await time.advance(FETCH_INTERVAL_MS)
  await expect.poll(() => results).toEqual(Array(20).fill('app'))
  expect(mock.fetchCount).toBe(2)
})

it('uses cached keys for a limited time while the provider is down', async () => {
  const { mock, time, check } = await setUp()
  const known = await mock.addKey('known')
  await check(known)
  const unknown = await mock.addKey('unknown')
  mock.isDown = true
  await time.advance(KEYS_FRESH_MS)
  expect(await check(known)).toBe('app')
  await time.advance(FETCH_INTERVAL_MS)
  expect(await check(unknown)).toBe('UNAVAILABLE')
  await time.advance(KEYS_USABLE_MS)
  expect(await check(known)).toBe('UNAVAILABLE')
  mock.isDown = false
  await time.advance(FETCH_INTERVAL_MS)
  expect([await check(known), await check(unknown)]).toEqual(['app', 'app'])
})

it('compares client_id with the audience only if there is no aud, and rejects a token as soon as it expires', async () => {
  const { mock, time, check } = await setUp()
  const key = await mock.addKey('one')
  expect(await check(key, { aud: undefined, client_id: 'tidemark' })).toBe('app')
  expect(await check(key, { aud: ['account', 'tidemark'], client_id: 'other' })).toBe('app')
  for (const claims of [{ aud: undefined, client_id: 'other' }, { aud: 'other', client_id: 'tidemark' }, { aud: undefined }])
    expect(await check(key, claims), JSON.stringify(claims)).toBe('UNAUTHENTICATED')
  expect(await check(key, { exp: time.now() / 1000 - 1 })).toBe('UNAUTHENTICATED')
})
