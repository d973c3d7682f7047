import { describe, expect, it } from 'vitest'
import { digestOfToken, SESSION_MS } from '../../../broker/access/logins.ts'
import { NodeSecret } from '../../../broker/access/node-secret.ts'
import { PendingExchanges } from '../../../broker/access/pending-exchanges.ts'
import { wrongPassword } from '../../../broker/access/scram-exchange.ts'
import type { AccessEntry } from '../../../controller/metadata/access.ts'
import { nodeRandom } from '../../../runtime/node.ts'
import { VirtualTime } from '../../sim/virtual-time.ts'
import { GuardedMetadata, passwordOf } from './support.ts'

const WRONG = { code: 'UNAUTHENTICATED', message: 'invalid user name or password' }

function tokenOf(token: string, expiresMs = 0): AccessEntry {
  return { $case: 'token', value: { user: 'app', name: 'ci', digest: digestOfToken(token), createdMs: 1, expiresMs } }
}

describe('a password', () => {
  it('authenticates until it is changed, and failures do not reveal whether a user exists', async () => {
    const metadata = new GuardedMetadata()
    const { logins } = await metadata.guard()
    metadata.change(await passwordOf('app', 'old'))
    expect(await logins.checkPassword('app', 'old')).toMatchObject({ user: 'app' })
    await expect(logins.checkPassword('app', 'new')).rejects.toMatchObject(WRONG)
    await expect(logins.checkPassword('nobody', 'old')).rejects.toMatchObject(WRONG)
    metadata.change(await passwordOf('app', 'new'))
    await expect(logins.checkPassword('app', 'old')).rejects.toMatchObject(WRONG)
    expect(await logins.checkPassword('app', 'new')).toMatchObject({ user: 'app' })
  })

  it('of the first administrator is read from a file, however an editor saved it', async () => {
    const texts = { bom: Buffer.from('\uFEFFgeheim\r\n'), utf16: Buffer.from('\uFEFFgeheim\r\n', 'utf16le'), plain: Buffer.from('geheim') }
    for (const [name, bytes] of Object.entries(texts)) {
      const metadata = new GuardedMetadata()
      const file = await metadata.files.open(`/${name}`, 'create')
      await file.write([bytes], 0)
      const { logins } = await metadata.guard({ adminPasswordFile: `/${name}` })
      expect(await logins.checkPassword('admin', 'geheim'), name).toMatchObject({ user: 'admin' })
    }
  })
})

describe('a session', () => {
  it('is valid on every node for an hour, or until the password changes', async () => {
    const metadata = new GuardedMetadata()
    const secret = new NodeSecret('the secret of this cluster')
    const [one, other] = [await metadata.guard({}, secret), await metadata.guard({}, secret)]
    metadata.change(await passwordOf('app', 'x'))
    const token = one.logins.sessionOf(await one.logins.checkPassword('app', 'x'))?.token ?? ''
    expect(other.logins.checkToken(token)).toMatchObject({ user: 'app' })
    await metadata.time.advance(SESSION_MS)
    expect(() => other.logins.checkToken(token)).toThrow('the session has expired')
    const next = one.logins.sessionOf(await one.logins.checkPassword('app', 'x'))?.token ?? ''
    metadata.change(await passwordOf('app', 'y'))
    expect(() => other.logins.checkToken(next)).toThrow('the password was changed')
  })

  it('cannot be forged or modified', async () => {
    const metadata = new GuardedMetadata()
    const { logins } = await metadata.guard()
    metadata.change(await passwordOf('app', 'x'))
    metadata.change(await passwordOf('boss', 'y'))
    const [said = '', signature] = (logins.sessionOf(await logins.checkPassword('app', 'x'))?.token ?? '').slice(4).split('.')
    const asBoss = Buffer.from(Buffer.from(said, 'base64url').toString().replace('app', 'boss')).toString('base64url')
    for (const token of [`tms_${asBoss}.${signature}`, `tms_${said}.`, `tms_${said}`, 'tms_', 'tms_e30.x', 'tmk_', 'tmk_x'])
      expect(() => logins.checkToken(token), token).toThrow(expect.objectContaining({ code: 'UNAUTHENTICATED' }))
    expect(logins.checkToken('x'.repeat(10_000))).toBeUndefined()
  })
})

it('a cluster token authenticates until it expires or is revoked', async () => {
  const metadata = new GuardedMetadata()
  const { logins } = await metadata.guard()
  metadata.change(tokenOf('tmk_a', metadata.time.now() + 1000))
  expect(logins.checkToken('tmk_a')).toMatchObject({ user: 'app' })
  await metadata.time.advance(1000)
  expect(() => logins.checkToken('tmk_a')).toThrow('has expired')
  metadata.change(tokenOf('tmk_b'))
  expect(() => logins.checkToken('tmk_a')).toThrow('unknown token')
  metadata.change(tokenOf('tmk_b'), true)
  expect(() => logins.checkToken('tmk_b')).toThrow('unknown token')
})

it('an address with repeated failures is throttled, and other addresses are not', async () => {
  const metadata = new GuardedMetadata()
  const { logins } = await metadata.guard()
  for (let count = 0; count < 21; count++) logins.failed('10.0.0.1', wrongPassword())
  expect(() => logins.checkRateLimit('10.0.0.1')).toThrow(expect.objectContaining({ code: 'BUSY', retryAfterMs: 1000 }))
  logins.checkRateLimit('10.0.0.2')
  await metadata.time.advance(1001)
  logins.checkRateLimit('10.0.0.1')
})

describe('pending logins', () => {
  const exchange = { exchange: {} as never, mechanism: 'SCRAM-SHA-256' } as const

  it('can be resumed once, from the same address, within 30 seconds', async () => {
    const time = new VirtualTime()
    const begun = new PendingExchanges({ clock: time, random: nodeRandom })
    const [one, two] = [begun.add('a', exchange), begun.add('a', exchange)]
    expect(begun.take('b', one)).toBeUndefined()
    expect(begun.take('a', one)).toMatchObject(exchange)
    expect(begun.take('a', one)).toBeUndefined()
    await time.advance(30_000)
    expect(begun.take('a', two)).toBeUndefined()
  })

  it('are limited per address and expire', async () => {
    const time = new VirtualTime()
    const begun = new PendingExchanges({ clock: time, random: nodeRandom })
    for (let count = 0; count < 2000; count++) begun.add('a', exchange)
    expect(() => begun.add('a', exchange)).toThrow(expect.objectContaining({ code: 'BUSY' }))
    begun.add('b', exchange)
    await time.advance(30_000)
    begun.add('a', exchange)
  })
})
