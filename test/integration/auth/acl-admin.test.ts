/** ACL management from the client library, and the errors that a restricted user receives. */
import { expect, it } from 'vitest'
import type { Rule } from '../../../client/index.ts'
import { SECURED_CLUSTER } from '../topologies.ts'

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
