/** Session tokens depend on a key that is not in the data directory. */
import { expect, it } from 'vitest'
import { send, startAll, type TestNode } from '../cluster-support.ts'
import { writeFile } from '../tls-support.ts'
import { ADMIN, guardedNodes, sessionAt, showing } from './auth-support.ts'
import { clientAs } from './client-support.ts'

const APP = { user: 'app', password: 'the password of app' }

async function statusAt({ address }: TestNode, token: string): Promise<number> {
  return (await fetch(`http://${address}/topics/t/records`, { headers: showing(token) })).status
}

async function startWithUser(node: TestNode): Promise<void> {
  await startAll([node])
  const { admin } = await clientAs(ADMIN, [node])
  await admin.users.setPassword(APP.user, APP.password)
  await admin.rules.add([{ user: APP.user, operation: 'all', topic: 't' }])
  await admin.createTopic('t', { partitions: 1 })
}

it('logging out ends one session on every node, with its streams, and for good', async () => {
  const nodes = await guardedNodes(3)
  const [first, second] = nodes as [TestNode, TestNode, TestNode]
  await Promise.all(nodes.map((node) => node.start({ openConsole: async () => new Map() })))
  const { admin } = await clientAs(ADMIN, nodes)
  await admin.createTopic('t', { partitions: 3 })
  const logOut = async (token: string): Promise<number> =>
    (await fetch(`http://${first.address}/console/logout`, { method: 'POST', headers: showing(token) })).status
  const statuses = (token: string): Promise<number[]> => Promise.all(nodes.map((node) => statusAt(node, token)))
  const [ended, other] = [await sessionAt(first, ADMIN), await sessionAt(first, ADMIN)]
  await expect.poll(() => statuses(ended)).toEqual([200, 200, 200])
  const headers = { ...showing(ended), accept: 'text/event-stream' }
  const stream = await fetch(`http://${second.address}/topics/t/records`, { headers })
  expect(await logOut(ended)).toBe(200)
  expect(await stream.text()).toContain('logged out')
  await expect.poll(() => statuses(ended)).toEqual([401, 401, 401])
  expect(await statusAt(first, `${ended}.suffix`)).toBe(401)
  expect(await statuses(other)).toEqual([200, 200, 200])
  expect(await admin.users.list()).toEqual([])
  expect(await logOut(await admin.users.createToken('ci', 'test'))).toBe(400)
  await second.stop()
  await second.start()
  expect(await statusAt(second, ended)).toBe(401)
})

it('a session survives a restart with the same cluster secret, but not a restart with a different secret', async () => {
  const [node] = (await guardedNodes(1)) as [TestNode]
  await startWithUser(node)
  const token = await sessionAt(node, APP)
  await node.stop()
  await node.start()
  expect(await statusAt(node, token)).toBe(200)
  await node.stop()
  await writeFile(node.files, '/secrets/cluster', 'the secret of another cluster')
  await node.start()
  expect(await statusAt(node, token)).toBe(401)
})

it('without a cluster secret a restart ends all sessions, and library clients authenticate again', async () => {
  const [node] = (await guardedNodes(1, { clusterSecretFile: '' }, { voters: [] })) as [TestNode]
  await startWithUser(node)
  const token = await sessionAt(node, APP)
  const app = await clientAs(APP, [node])
  const reader = app.consumer('t', { start: 'earliest' })[Symbol.asyncIterator]()
  await send(app, 't', 0, 1)
  await reader.next()
  expect(await statusAt(node, token)).toBe(200)
  await node.stop()
  await node.start()
  // Stale sessions do not count as password guessing, so many clients behind one address are not throttled.
  for (let count = 0; count < 50; count++) expect(await statusAt(node, token)).toBe(401)
  await send(app, 't', 1, 2)
  expect(String((await reader.next()).value?.value)).toBe('1')
})
