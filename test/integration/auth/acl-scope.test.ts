/** ACLs for `*`, internal topics and dead-letter topics, as clients and `tidemark acl check` see them. */
import { expect, it } from 'vitest'
import { runCli } from '../../cli/support.ts'
import type { TestNode } from '../cluster-support.ts'
import { SECURED_CLUSTER } from '../topologies.ts'
import { guardedNodes, PlainClient, rule, tokenOf } from './auth-support.ts'

it('a grant for * admits authenticated users only, until an ACL names ANONYMOUS', async () => {
  const cluster = await SECURED_CLUSTER.deploy()
  const { rules } = cluster.admin.admin
  await cluster.createTopic('news')
  await rules.add([{ user: '*', operation: 'read', topic: 'news' }])
  const { headers } = await cluster.createUser('reader')
  const status = async (init: RequestInit = {}): Promise<number> => (await fetch(cluster.url('/topics/news/records'), init)).status
  expect([await status({ headers }), await status()]).toEqual([200, 401])
  await rules.add([{ user: 'ANONYMOUS', operation: 'read', topic: 'news' }])
  await expect.poll(() => status()).toBe(200)
})

it('tidemark acl check explains why a wildcard ACL does not apply', async () => {
  const [node] = (await guardedNodes(1)) as [TestNode]
  await node.start()
  const client = new PlainClient(node.address)
  await client.alterAccess([tokenOf('admin', 'tmk_admin'), rule('*', {}), rule('app', { resourceName: 'pay.eu', denied: true })])
  client.close()
  const env = { TIDEMARK_BOOTSTRAP: node.address, TIDEMARK_TOKEN: 'tmk_admin' }
  const check = async (user: string, topic: string): Promise<string> => {
    const { stdout, stderr } = await runCli(['acl', 'check', user, 'read', topic, '--output', 'table'], { env })
    return `${stdout}${stderr}`
  }
  expect(await check('app', 'pay.eu.bank.dead')).toMatch(/app may not read topic pay\.eu: .*dead-letter and results topics/)
  expect(await check('app', '__scheduled')).toContain('requires a rule with its exact name')
  expect(await check('ANONYMOUS', 'news')).toContain('authenticated users only')
})
