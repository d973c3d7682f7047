/** The cluster signature of session tokens. */
import { createHmac } from 'node:crypto'
import { expect, it } from 'vitest'
import type { Guard } from '../../../broker/access/guard.ts'
import { SESSION_MS } from '../../../broker/access/logins.ts'
import { NodeSecret } from '../../../broker/access/node-secret.ts'
import { GuardedMetadata, passwordOf } from './support.ts'

const secret = new NodeSecret('the secret of this cluster')
const password = await passwordOf('app', 'x')

/** A session token that is signed only with the user's SCRAM server key, which is in the data directory. */
function storedKeyToken(expiresMs: number): string {
  const claims = Buffer.from(JSON.stringify(['app', 'SCRAM-SHA-256', expiresMs])).toString('base64url')
  const serverKey = password.$case === 'scram' ? password.value.serverKey : ''
  return `tms_${claims}.${createHmac('sha256', serverKey).update(`tidemark session ${claims}`).digest('base64url')}`
}

async function sessionFrom({ logins }: Guard): Promise<{ readonly token: string; readonly expiresMs: number }> {
  return logins.sessionOf(await logins.checkPassword('app', 'x')) ?? expect.unreachable()
}

const admit = (guard: Guard, token: string): Promise<unknown> => guard.admit('10.0.0.1:5000', `Bearer ${token}`)

it('a session needs the signature of this cluster, not only the stored key', async () => {
  const metadata = new GuardedMetadata()
  metadata.change(password)
  const guard = await metadata.guard({}, secret)
  const { token, expiresMs } = await sessionFrom(guard)
  await expect(admit(guard, token)).resolves.toMatchObject({ principal: 'User:app' })
  const foreign = await sessionFrom(await metadata.guard({}, new NodeSecret('the secret of another cluster')))
  for (const refused of [storedKeyToken(expiresMs), foreign.token])
    await expect(admit(guard, refused)).rejects.toMatchObject({ code: 'UNAUTHENTICATED' })
})

it('nodes in optional mode share sessions without a cluster secret', async () => {
  const metadata = new GuardedMetadata()
  metadata.change(password)
  const { token, expiresMs } = await sessionFrom(await metadata.guard({ mode: 'optional' }))
  const guard = await metadata.guard({ mode: 'optional' })
  await expect(admit(guard, token)).resolves.toMatchObject({ principal: 'User:app' })
  expect(guard.logins.checkToken(storedKeyToken(expiresMs + 100 * SESSION_MS))).toMatchObject({ expiresMs })
})
