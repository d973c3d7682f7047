/** Session tokens during and after a rolling upgrade from a version without the cluster signature. */
import { createHmac } from 'node:crypto'
import { expect, it } from 'vitest'
import type { Guard } from '../../../broker/access/guard.ts'
import { SESSION_MS } from '../../../broker/access/logins.ts'
import { NodeSecret } from '../../../broker/access/node-secret.ts'
import { versionWithLevel } from '../../../controller/metadata/feature-levels.ts'
import { GuardedMetadata, passwordOf } from './support.ts'

const secret = new NodeSecret('the secret of this cluster')
const password = await passwordOf('app', 'x')

/** Builds a session token as a node of the older version does. It is signed only with the user's stored SCRAM server key. */
function olderToken(expiresMs: number): string {
  const claims = Buffer.from(JSON.stringify(['app', 'SCRAM-SHA-256', expiresMs])).toString('base64url')
  const serverKey = password.$case === 'scram' ? password.value.serverKey : ''
  return `tms_${claims}.${createHmac('sha256', serverKey).update(`tidemark session ${claims}`).digest('base64url')}`
}

async function sessionFrom({ logins }: Guard): Promise<{ readonly token: string; readonly expiresMs: number }> {
  return logins.sessionOf(await logins.checkPassword('app', 'x')) ?? expect.unreachable()
}

const admit = (guard: Guard, token: string): Promise<unknown> => guard.admit('10.0.0.1:5000', `Bearer ${token}`)

it("old and new nodes accept each other's sessions, and the stored key is not enough once all are upgraded", async () => {
  const metadata = new GuardedMetadata()
  metadata.change(password)
  metadata.register(1, versionWithLevel('0.1.0'))
  metadata.register(2, '0.1.0')
  const guard = await metadata.guard({}, secret)
  const { token, expiresMs } = await sessionFrom(guard)
  // An older node reads only the first two dot-separated parts of the token.
  expect(token.split('.').slice(0, 2).join('.')).toBe(olderToken(expiresMs))
  await expect(admit(guard, olderToken(expiresMs))).resolves.toMatchObject({ principal: 'User:app' })
  expect(guard.logins.checkToken(olderToken(expiresMs + 100 * SESSION_MS))).toMatchObject({ expiresMs })

  metadata.register(2, versionWithLevel('0.1.0'))
  await expect(admit(guard, token)).resolves.toMatchObject({ principal: 'User:app' })
  const foreign = await sessionFrom(await metadata.guard({}, new NodeSecret('the secret of another cluster')))
  for (const refused of [olderToken(expiresMs), foreign.token])
    await expect(admit(guard, refused)).rejects.toMatchObject({ code: 'UNAUTHENTICATED' })
})

it('nodes in optional mode share sessions without a cluster secret', async () => {
  const metadata = new GuardedMetadata()
  metadata.change(password)
  metadata.register(1, versionWithLevel('0.1.0'))
  const { token } = await sessionFrom(await metadata.guard({ mode: 'optional' }))
  await expect(admit(await metadata.guard({ mode: 'optional' }), token)).resolves.toMatchObject({ principal: 'User:app' })
})
