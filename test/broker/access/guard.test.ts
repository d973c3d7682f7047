import { expect, it } from 'vitest'
import { digestOfToken } from '../../../broker/access/logins.ts'
import type { AccessEntry } from '../../../controller/metadata/access.ts'
import { GuardedMetadata, passwordOf } from './support.ts'

const PEER = '10.0.0.1:5000'

function rule(principal: string): AccessEntry {
  const about = { operation: 'read', resourceType: 'topic', resourceName: 't', prefixed: false, denied: false }
  return { $case: 'acl', value: { principal, host: '*', ...about } }
}

function tokenOf(name: string, expiresMs = 0): AccessEntry {
  return { $case: 'token', value: { user: 'app', name, digest: digestOfToken(`tmk_${name}`), createdMs: 1, expiresMs } }
}

function basic(user: string, password: string): string {
  return `Basic ${Buffer.from(`${user}:${password}`).toString('base64')}`
}

it('a client without credentials is admitted only if anonymous clients have some permission', async () => {
  const metadata = new GuardedMetadata()
  const guard = await metadata.guard()
  await expect(guard.admit(PEER, undefined)).rejects.toMatchObject({ code: 'UNAUTHENTICATED' })
  metadata.change(rule('User:ANONYMOUS'))
  const access = await guard.admit(PEER, undefined)
  expect([access.allows('read', 'topic', 't'), access.allows('write', 'topic', 't')]).toEqual([true, false])
  expect(await (await metadata.guard({ mode: 'optional' })).admit(PEER, undefined)).toMatchObject({ principal: 'User:ANONYMOUS' })
})

it('a password is used exactly as presented, including colons, and anything else is rejected', async () => {
  const metadata = new GuardedMetadata()
  const guard = await metadata.guard()
  guard.secured(PEER)
  metadata.change(await passwordOf('app', 'a:b ü'))
  expect(await guard.admit(PEER, basic('app', 'a:b ü'))).toMatchObject({ principal: 'User:app' })
  for (const shown of [basic('app', 'a'), 'Basic', 'Basic %', 'Bearer tmk_nothing', 'Bearer', 'Digest x', ''])
    await expect(guard.admit(PEER, shown), shown).rejects.toMatchObject({ code: 'UNAUTHENTICATED' })
})

it('a cached authorization decision ends when an ACL changes', async () => {
  const metadata = new GuardedMetadata()
  const access = (await metadata.guard()).accessOf(PEER)
  metadata.change(rule('User:ANONYMOUS'))
  expect(access.refusal('read', 'topic', 't')).toBeUndefined()
  metadata.change(rule('User:ANONYMOUS'), true)
  expect(access.refusal('read', 'topic', 't')).toMatchObject({ code: 'TOPIC_AUTHORIZATION_FAILED' })
})

it('a cached caller is not admitted without TLS, or after a password change', async () => {
  const metadata = new GuardedMetadata()
  const guard = await metadata.guard()
  guard.secured(PEER)
  metadata.change(await passwordOf('app', 'first'))
  await guard.admit(PEER, basic('app', 'first'))
  await expect(guard.admit('10.0.0.1:5001', basic('app', 'first'))).rejects.toMatchObject({ code: 'TLS_REQUIRED' })
  metadata.change(await passwordOf('app', 'second'))
  await expect(guard.admit(PEER, basic('app', 'first'))).rejects.toMatchObject({ code: 'UNAUTHENTICATED' })
})

it('reports when the credential of a caller changes, expires or was already removed', async () => {
  const metadata = new GuardedMetadata()
  const guard = await metadata.guard()
  const inAMonth = metadata.time.now() + 30 * 86_400_000
  for (const entry of [tokenOf('one'), tokenOf('two', inAMonth), tokenOf('three')]) metadata.change(entry)
  const ends: string[] = []
  const watch = async (name: string): Promise<() => void> => {
    const access = await guard.admit(PEER, `Bearer tmk_${name}`)
    return guard.whenEnded(access, ({ code }) => ends.push(`${name} ${code}`))
  }
  await Promise.all([watch('one'), watch('two')])
  const forget = await watch('three')
  forget()
  metadata.change(tokenOf('one'), true)
  metadata.change(tokenOf('three'), true)
  expect(ends).toEqual(['one UNAUTHENTICATED'])
  await metadata.time.advance(30 * 86_400_000 - 1)
  expect(ends).toHaveLength(1)
  await metadata.time.advance(1000)
  expect(ends).toEqual(['one UNAUTHENTICATED', 'two UNAUTHENTICATED'])
})

it('a request that was admitted before its token expired keeps its permissions for 30 s, unless the token is revoked', async () => {
  const metadata = new GuardedMetadata()
  const guard = await metadata.guard()
  const expiresMs = metadata.time.now() + 1000
  for (const entry of [rule('User:app'), tokenOf('kept', expiresMs), tokenOf('revoked', expiresMs)]) metadata.change(entry)
  const requests = await Promise.all([guard.admit(PEER, 'Bearer tmk_kept'), guard.admit(PEER, 'Bearer tmk_revoked')])
  const decisions = () =>
    requests.map((access) => [
      access.refusal('read', 'topic', 't')?.code,
      access.allows('read', 'topic', 't'),
      access.allowsSome('read', 'topic'),
    ])
  const [allowed, refused] = [
    [undefined, true, true],
    ['UNAUTHENTICATED', false, false],
  ]
  await metadata.time.advance(1000)
  await expect(guard.admit(PEER, 'Bearer tmk_kept')).rejects.toThrow('has expired')
  expect(decisions()).toEqual([allowed, allowed])
  metadata.change(tokenOf('revoked', expiresMs), true)
  await metadata.time.advance(29_999)
  expect(decisions()).toEqual([allowed, refused])
  await metadata.time.advance(1)
  expect(decisions()).toEqual([refused, refused])
})

it('identifies connections that are open to eavesdropping', async () => {
  const guard = await new GuardedMetadata().guard()
  guard.secured('10.0.0.2:1')
  const peers = ['10.0.0.2:1', '10.0.0.2:2', '127.0.0.1:3', '::1:4', '::ffff:127.0.0.1:5']
  expect(peers.map((peer) => guard.isPrivate(peer))).toEqual([true, false, true, true, true])
  guard.connectionClosed('10.0.0.2:1')
  expect(guard.isPrivate('10.0.0.2:1')).toBe(false)
})
