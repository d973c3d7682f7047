/** The health and metrics endpoints of a node that enforces ACLs. */
import { expect, it } from 'vitest'
import type { TestNode } from '../cluster-support.ts'
import { ADMIN } from './auth-support.ts'
import { clientAs, startGuarded } from './client-support.ts'

async function page(node: TestNode | undefined, path: string, authorization?: string) {
  const response = await fetch(`http://${node?.address}${path}`, { headers: authorization === undefined ? {} : { authorization } })
  return { status: response.status, text: await response.text(), asks: response.headers.get('www-authenticate') }
}

const basic = (user: string, password: string): string => `Basic ${Buffer.from(`${user}:${password}`).toString('base64')}`

it('the health status is public, while health details and metrics require describe permission on the cluster', async () => {
  const nodes = await startGuarded(1)
  const [node] = nodes
  const { admin } = await clientAs(ADMIN, nodes)
  await admin.users.setPassword('prometheus', 'p')
  await admin.users.setPassword('other', 'o')
  await admin.rules.add([{ user: 'prometheus', operation: 'describe', cluster: true }])
  const token = `Bearer ${await admin.users.createToken('prometheus', 'scrape')}`
  expect([(await page(node, '/livez')).status, (await page(node, '/readyz')).status]).toEqual([200, 200])
  for (const shown of [undefined, basic('other', 'o'), basic('prometheus', 'wrong')])
    expect(await page(node, '/healthz', shown), shown).toMatchObject({ status: 200, text: '{"status":"healthy"}\n' })
  expect((await page(node, '/healthz', token)).text).toContain('"reasons":[]')
  for (const shown of [undefined, basic('prometheus', 'wrong'), 'Bearer tmk_x', 'nonsense'])
    expect(await page(node, '/metrics', shown), shown).toMatchObject({ status: 401, asks: expect.stringContaining('Bearer') })
  expect(await page(node, '/metrics', basic('other', 'o'))).toMatchObject({
    status: 403,
    text: 'User:other may not describe the cluster; `tidemark acl grant other --operation describe --cluster` allows it\n',
    asks: null,
  })
  for (const shown of [token, basic('prometheus', 'p'), basic(ADMIN.user, ADMIN.password)])
    expect(await page(node, '/metrics', shown)).toMatchObject({ status: 200, text: expect.stringContaining('tidemark_') })
})

it('health details and metrics stay public while authentication is optional', async () => {
  const [node] = await startGuarded(1, { mode: 'optional' })
  expect((await page(node, '/healthz')).text).toContain('"reasons"')
  expect((await page(node, '/metrics')).status).toBe(200)
})
