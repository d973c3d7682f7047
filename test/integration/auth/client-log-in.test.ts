/** Successful and failed authentication with the client library. */
import { expect, it } from 'vitest'
import { connect } from '../../../client/index.ts'
import { clusterOf, startAll } from '../cluster-support.ts'
import { ADMIN } from './auth-support.ts'
import { clientAs, startGuarded } from './client-support.ts'

const REFUSED = { code: 'UNAUTHENTICATED', retriable: false }

it('a user authenticates with a password or a token, then produces and consumes', async () => {
  const nodes = await startGuarded(1)
  const admin = await clientAs(ADMIN, nodes)
  await admin.admin.createTopic('t', { partitions: 1 })
  await admin.admin.users.setPassword('app', 'secret, with = and ,')
  await admin.admin.rules.add([
    { user: 'app', operation: 'read', topic: 't' },
    { user: 'app', operation: 'write', topic: 't' },
  ])
  const token = await admin.admin.users.createToken('app', 'ci')
  for (const [at, auth] of [{ user: 'app', password: 'secret, with = and ,' }, { token }].entries()) {
    const app = await clientAs(auth, nodes)
    await app.producer({}).send('t', { value: `${at}` })
    const read = await Array.fromAsync(app.consumer('t', { start: 'earliest', end: 'now' }))
    expect(read.map(({ value }) => String(value))).toEqual(['0', '1'].slice(0, at + 1))
  }
})

it('returns the same non-retriable error for a wrong password and an unknown user', async () => {
  const [node] = await startGuarded(1)
  const messages: string[] = []
  for (const auth of [
    { ...ADMIN, password: 'wrong' },
    { user: 'nobody', password: 'x' },
    { user: 'x'.repeat(5000), password: 'x' },
  ]) {
    const error: unknown = await connect(node?.address ?? '', { auth }).catch((caught: unknown) => caught)
    expect(error).toMatchObject(REFUSED)
    messages.push((error as Error).message)
  }
  expect(new Set(messages.slice(0, 2)).size).toBe(1)
  await expect(connect(node?.address ?? '')).rejects.toMatchObject(REFUSED)
})

it('a token that has expired or is from another cluster is rejected with the reason', async () => {
  const [here] = await startGuarded(1)
  const [there] = await startGuarded(1)
  const admin = await clientAs(ADMIN, here === undefined ? [] : [here])
  const soon = await admin.admin.users.createToken('app', 'short', { expires: Date.now() + 3000 })
  await expect(connect(there?.address ?? '', { auth: { token: soon } })).rejects.toMatchObject({
    ...REFUSED,
    message: expect.stringMatching(/another cluster/),
  })
  await expect
    .poll(() => connect(here?.address ?? '', { auth: { token: soon } }).catch(({ message }: Error) => message))
    .toMatch(/has expired/)
})

it('nodes without authentication accept any credentials, even of an unknown user', async () => {
  const made = await clusterOf(1)
  await startAll(made)
  for (const auth of [{ user: 'somebody', password: 'x' }, { token: 'tmk_x' }]) {
    const tm = await clientAs(auth, made)
    await tm.admin.createTopic(`t${'token' in auth}`, { partitions: 1 })
    await tm.producer().send(`t${'token' in auth}`, { value: 'x' })
  }
})

it.each([
  [{ user: 'app' }, 'auth.password is missing'],
  [{ user: 'app', pasword: 'x' }, 'did you mean password?'],
  [{ token: 'two words' }, 'auth.token must be a function, or a non-empty ASCII string'],
])('%j is refused before anything is sent', async (auth, message) => {
  await expect(connect(1, { auth: auth as never })).rejects.toMatchObject({ code: 'USAGE', message: expect.stringContaining(message) })
})
