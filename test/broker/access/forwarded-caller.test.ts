/** The caller of a forwarded request has the same permissions on the receiving node, until the caller's credential becomes invalid. */
import { expect, it } from 'vitest'
import { FULL_ACCESS, NODE_ACCESS } from '../../../broker/access/access.ts'
import { encodeCaller } from '../../../broker/access/forwarded-caller.ts'
import type { AccessEntry } from '../../../controller/metadata/access.ts'
import { rule, tokenOf } from '../../integration/auth/auth-support.ts'
import { GuardedMetadata } from './support.ts'

const TOKEN = tokenOf('ann', 'tmk_first').entry as AccessEntry
const ACL = rule('ann', { resourceName: 'orders', host: '10.0.0.7' }).entry as AccessEntry

async function setUp() {
  const [entry, leader] = [new GuardedMetadata(), new GuardedMetadata()]
  const [first, second] = [await entry.guard(), await leader.guard()]
  for (const one of [TOKEN, ACL]) entry.change(one)
  const header = encodeCaller(await first.admit('10.0.0.7:4000', 'Bearer tmk_first'), undefined, entry.view.image.version)
  return { leader, guard: second, header }
}

it('waits for the metadata that the forwarding node had, and applies ACLs with the address of the client', async () => {
  const { leader, guard, header } = await setUp()
  const forwarded = guard.forwarded(header)
  for (const one of [TOKEN, ACL]) leader.change(one)
  const access = await forwarded
  expect([access.principal, access.allows('read', 'topic', 'orders'), access.allows('read', 'topic', 'other')]).toEqual([
    'User:ann',
    true,
    false,
  ])
})

it("does not treat a credential as revoked while this node's metadata is behind", async () => {
  const { leader, guard, header } = await setUp()
  const refused = guard.forwarded(header).catch((error: unknown) => error)
  await leader.time.advance(5000)
  expect(await refused).toMatchObject({ code: 'UNAVAILABLE', retriable: true })
})

it('refuses a token that was replaced under the same name, also for a call that is in progress', async () => {
  const { leader, guard, header } = await setUp()
  for (const one of [TOKEN, ACL]) leader.change(one)
  const access = await guard.forwarded(header)
  leader.change(tokenOf('ann', 'tmk_second').entry as AccessEntry)
  expect(access.refusal('read', 'topic', 'orders')?.code).toBe('UNAUTHENTICATED')
  await expect(guard.forwarded(header)).rejects.toMatchObject({ code: 'UNAUTHENTICATED' })
})

it('distinguishes a node from the client of a node without authentication, and rejects a malformed description', async () => {
  const { guard } = await setUp()
  expect(await guard.forwarded(encodeCaller(NODE_ACCESS, undefined, 0))).toBe(NODE_ACCESS)
  expect(await guard.forwarded(encodeCaller(FULL_ACCESS, 'billing', 0))).toBe(FULL_ACCESS)
  for (const json of ['', 'null', '{"user":7}'])
    await expect(guard.forwarded(Buffer.from(json).toString('base64url'))).rejects.toMatchObject({ code: 'INVALID_REQUEST' })
})
