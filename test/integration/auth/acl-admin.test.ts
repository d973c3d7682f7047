/** ACL management from the client library, and the errors that a restricted user receives. */
import { describe, expect, it } from 'vitest'
import type { Rule } from '../../../client/index.ts'
import { SECURED_CLUSTER, shareCluster, TOPOLOGIES } from '../topologies.ts'
import { ADMIN } from './auth-support.ts'

it('an ACL that is used as a filter selects no other ACL, and a misspelt field is rejected instead of ignored', async () => {
  const { rules } = (await SECURED_CLUSTER.deploy()).admin.admin
  const payroll = { user: 'ann', operation: 'read', topic: 'payroll', denied: true } as const
  const drafts = { ...payroll, topic: 'drafts.*' }
  await rules.add([payroll, drafts])
  expect(await rules.remove([drafts])).toMatchObject([drafts])

  const misspelt = { user: 'ann', operation: 'read', topic: 'secret', deny: true } as Rule
  await expect(rules.add([misspelt])).rejects.toMatchObject({ code: 'USAGE', message: expect.stringContaining('"deny"') })
  await expect(rules.remove([{ users: 'bob' } as object])).rejects.toMatchObject({ code: 'USAGE' })
  expect(await rules.list({ user: 'ann' })).toMatchObject([payroll])
})

it('ACLs on subjects are applied, listed, exported and pruned', async () => {
  const { admin } = (await SECURED_CLUSTER.deploy()).admin
  const read = { user: 'ann', operation: 'read', subject: 'orders-*' } as const
  await admin.apply({ acls: [read, { ...read, operation: 'write' }] })
  expect(await admin.apply({ acls: [read] }, { prune: true })).toMatchObject([{ action: 'delete', name: 'ann may write subject orders-*' }])
  expect(await admin.rules.list({ user: 'ann' })).toMatchObject([read])
  expect((await admin.export()).configuration.acls).toContainEqual(read)
})

it('a user lists its groups without any permission on internal topics, and errors do not suggest a grant that a deny would override', async () => {
  const cluster = await SECURED_CLUSTER.deploy()
  await cluster.createTopic('orders')
  for (const group of ['billing', 'other']) await cluster.tm.admin.groups.resetOffsets(group, 'earliest', { topics: [{ topic: 'orders' }] })
  const { token } = await cluster.createUser('ann', [
    { operation: 'read', topic: 'orders' },
    { operation: 'read', group: 'billing' },
    { operation: 'all', topic: 'payroll', denied: true },
  ])
  const { admin } = await cluster.connect({ auth: { token } })
  expect(await admin.groups.list()).toMatchObject([{ group: 'billing', topics: ['orders'] }])
  await expect(admin.describeTopic('payroll')).rejects.toThrow(/^User:ann may not describe topic "payroll": an ACL denies it$/)
  await expect(admin.describeTopic('invoices')).rejects.toThrow('tidemark acl grant ann')
})

describe.each(TOPOLOGIES)('$name', ({ deploy, isSecured }) => {
  const deployment = shareCluster(deploy)
  const post = (path: string, body: object): Promise<Response> =>
    deployment().fetch(path, { method: 'POST', headers: { 'content-type': 'application/json' }, body: JSON.stringify(body) })

  it.each([
    [{ host: 'localhost' }, 'must be an IP address'],
    [{ host: '10.1' }, 'must be an IP address'],
    [{ host: '10.0.0.0/33' }, 'must be an IP address'],
    [{ resourceName: 'sales ' }, 'no topic can match'],
    [{ resourceName: 'sales, secret' }, 'no topic can match'],
    [{ resourceName: '*.eu' }, 'no topic can match'],
    [{ resourceType: 'group', resourceName: 'billing ' }, 'a space'],
    [{ resourceType: 'subject', resourceName: '*-value' }, 'matched literally'],
    [{ principal: 'User:ann ' }, 'a space'],
    [{ principal: 'User:User:ann' }, 'starts with User:'],
    [{ principal: 'User:ann*' }, 'prefix'],
    [{ principal: 'User:admin' }, 'superuser'],
  ])('refuses a deny ACL with %j', async (fields, problem) => {
    const rule = { principal: 'User:ann', host: '*', operation: 'read', resourceType: 'topic', resourceName: 'sales', denied: true }
    const response = await post('/tidemark.v1.Access/AddRules', { rules: [{ ...rule, ...fields }] })
    expect(await response.json()).toMatchObject({ results: [{ error: { message: expect.stringContaining(problem) } }] })
    expect(await deployment().tm.admin.rules.list({ denied: true })).toEqual([])
  })

  it('refuses a new user, quota or subject that looks like another, and accepts a distinguished name', async () => {
    const { users, quotas, rules } = deployment().tm.admin
    await expect(users.setPassword('app ', 'a long password')).rejects.toThrow('a space')
    await expect(users.createToken(' app', 'ci')).rejects.toThrow('a space')
    await expect(quotas.set({ user: 'app ' }, { produce: 1000 })).rejects.toThrow('a space')
    await rules.add([{ user: 'app', operation: 'write', subject: '*' }])
    await deployment().untilInSync()
    expect(await (await post('/subjects/sales-value%20/versions', { schema: '"string"' })).text()).toContain('a space')
    await rules.add([{ user: 'CN=ann,O=shop', operation: 'read', topic: '.*' }])
  })

  it('applies an allow and a deny for a network', async () => {
    const cluster = deployment()
    const { rules } = cluster.admin.admin
    await cluster.createTopic('sales')
    const { headers, token } = await cluster.createUser('eve', [{ operation: 'read', topic: 'sales', host: '127.0.0.0/8' }])
    const status = async (): Promise<number> => (await cluster.fetch('/topics/sales/records', { headers })).status
    expect(await status()).toBe(200)
    await rules.add([{ user: 'eve', operation: 'read', topic: 'sales', host: '127.0.0.0/24', denied: true }])
    await cluster.untilInSync()
    expect(await status()).toBe(isSecured ? 403 : 200)
    const eve = await cluster.connect({ auth: { token } })
    const read = await Array.fromAsync(eve.consumer('sales', { start: 'earliest', end: 'now' })).catch((error: unknown) => error)
    expect(read).toMatchObject(isSecured ? { code: 'TOPIC_AUTHORIZATION_FAILED' } : [])
    expect(await rules.check('eve', 'read', { topic: 'sales' }, { host: '127.0.1.1' })).toMatchObject({ allowed: true })
    await expect(rules.check('eve', 'read', { topic: 'sales' }, { host: 'localhost' })).rejects.toThrow('IP address')
    await expect(rules.remove([{ user: 'eve', host: '::ffff:127.0.0.0/104' }])).rejects.toThrow('stored with the host 127.0.0.0/8')
    await rules.remove([{ user: 'eve' }])
  })

  it.runIf(isSecured)('refuses to change the password of the admin in auth.admin_password_file, or to delete that user', async () => {
    const { users } = deployment().tm.admin
    await users.createToken(ADMIN.user, 'ci')
    await expect(users.setPassword(ADMIN.user, 'another long password')).rejects.toThrow('/secrets/admin')
    await expect(users.delete(ADMIN.user)).rejects.toThrow('/secrets/admin')
  })
})
