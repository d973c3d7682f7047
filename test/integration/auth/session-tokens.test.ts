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
