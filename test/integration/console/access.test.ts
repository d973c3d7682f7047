/** Authentication and authorization in the console, including requests relayed to other nodes. */
import https from 'node:https'
import { describe, expect, it } from 'vitest'
import { ADMIN, AS_ADMIN } from '../auth/auth-support.ts'
import type { TestNode } from '../cluster-support.ts'
import { authority } from '../tls-support.ts'
import { SECURED_CLUSTER, TOPOLOGIES } from '../topologies.ts'
import { deployConsole, logIn, open, shareConsole } from './console-support.ts'
import { visit } from './visit.ts'

describe('three secured nodes', () => {
  const deployment = shareConsole(SECURED_CLUSTER)

  it('requires authentication, and offers only the actions that the user is permitted', async (context) => {
    const cluster = deployment()
    const tm = await cluster.connect({ auth: ADMIN })
    await cluster.createTopic('orders', { partitions: 1 })
    await tm.admin.users.setPassword('reader', 'a password')
    await tm.admin.rules.add([{ user: 'reader', operation: 'read', topic: 'orders' }])

    const page = await visit(context, cluster.entry, '#/topics', { expected: /401|403/ })
    await logIn(page, { user: 'reader', password: 'no password' })
    await page.getByRole('alert').waitFor()
    await logIn(page, { user: 'reader', password: 'a password' })
    await page.getByRole('link', { name: 'orders' }).click()
    await page.getByRole('link', { name: 'Partitions' }).waitFor()
    expect(await page.getByRole('button', { name: /Delete|Add partitions|Write message/ }).count()).toBe(0)
    await page.reload()
    await page.getByText('reader').waitFor()
    const headers = { authorization: `Bearer ${await page.evaluate<string>("sessionStorage.getItem('tidemark-token')")}` }
    expect((await cluster.fetch('/console/session', { headers })).status).toBe(200)
    await page.getByRole('button', { name: 'Log out' }).click()
    await logIn(page, ADMIN)
    expect((await cluster.fetch('/console/session', { headers })).status).toBe(401)
    await page.getByRole('button', { name: 'Delete' }).waitFor()
    expect(await page.context().cookies()).toEqual([])
  })

  it("shows data from other nodes through any node, with the viewer's permissions", async (context) => {
    const cluster = deployment()
    const tm = await cluster.connect({ auth: ADMIN })
    const [first, second] = cluster.nodes as [TestNode, TestNode, TestNode]
    await cluster.createTopic('orders', { partitions: 6 })
    const producer = tm.producer()
    for (let partition = 0; partition < 6; partition++) await producer.send('orders', { value: 'one', partition })
    const groups = Array.from({ length: 8 }, (_, at) => `group-${at}`)
    for (const group of groups) await tm.admin.groups.resetOffsets(group, 'earliest', { topics: [{ topic: 'orders' }] })

    const page = await visit(context, first, '#/groups', { expected: /401/ })
    await logIn(page, ADMIN)
    for (const group of groups) await page.getByRole('row', { name: new RegExp(`${group} .* 6 `) }).waitFor()
    await page.goto(cluster.url('/#/topics'))
    await page.getByRole('row', { name: /^orders 6 2 6 / }).waitFor()

    const relayedPath = `/nodes/${second.nodeId}/tidemark.v1.Cluster/DescribeQuorum`
    expect(await statusOf(first, relayedPath, {})).toBe(401)
    expect(await statusOf(first, relayedPath, AS_ADMIN)).toBe(200)
    // ACLs apply to the client's address, not to that of the relaying node. Only a node may set the forwarded address.
    const elsewhere = '127.0.0.2'
    await tm.admin.users.setPassword('guest', 'a password')
    await tm.admin.rules.add([
      { user: 'guest', operation: 'describe', cluster: true },
      { user: 'guest', operation: 'describe', cluster: true, host: elsewhere, denied: true },
    ])
    const asGuest = { authorization: `Basic ${Buffer.from('guest:a password').toString('base64')}` }
    await expect.poll(() => statusOf(first, relayedPath, asGuest)).toBe(200)
    expect(await statusOf(first, relayedPath, asGuest, elsewhere)).toBe(403)
    const direct = relayedPath.slice(`/nodes/${second.nodeId}`.length)
    expect(await statusOf(second, direct, { ...asGuest, 'tidemark-forwarded-for': '127.0.0.1:1' }, elsewhere)).toBe(403)
  })
})

it('cancels the drain of a node', async (context) => {
  const cluster = await deployConsole(SECURED_CLUSTER)
  const page = await open(context, cluster, '#/cluster')
  await page.getByRole('button', { name: 'Undrain' }).click()
  await page.getByRole('dialog').getByRole('button', { name: 'Undrain' }).click()
  await expect.poll(() => page.getByRole('button', { name: 'Drain …', exact: true }).count()).toBe(3)
})

describe.each(TOPOLOGIES)('$name', (topology) => {
  it('offers no changes with console=read-only, and is not served with console=off', async (context) => {
    const readOnly = await deployConsole(topology, { settings: { console: 'read-only' } })
    const page = await open(context, readOnly, '#/topics')
    await page.getByText('No topics yet.').waitFor()
    await page.getByText('read-only').waitFor()
    expect(await page.getByRole('button', { name: 'New topic' }).count()).toBe(0)
    const off = await deployConsole(topology, { settings: { console: 'off' } })
    expect((await off.fetch('/')).status).toBe(404)
  })
})

/** Posts an empty request and returns the HTTP status. */
function statusOf(
  { port }: TestNode,
  path: string,
  headers: Readonly<Record<string, string>>,
  localAddress = '127.0.0.1',
): Promise<number | undefined> {
  return new Promise((resolve, reject) => {
    const options = {
      host: '127.0.0.1',
      port,
      path,
      localAddress,
      ca: authority.cert,
      method: 'POST',
      headers: { 'content-type': 'application/json', ...headers },
    }
    const request = https.request(options, (response) => {
      response.resume()
      resolve(response.statusCode)
    })
    request.once('error', reject).end('{}')
  })
}
