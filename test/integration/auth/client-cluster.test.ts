/** Three nodes with a cluster secret, and a client that has authenticated at one of them. */
import { expect, it } from 'vitest'
import { numbers, send, valuesIn } from '../cluster-support.ts'
import { ADMIN } from './auth-support.ts'
import { clientAs, startGuarded } from './client-support.ts'

it('every node accepts a session that one node issued, even after that node stops', async () => {
  const nodes = await startGuarded(3)
  const { admin } = await clientAs(ADMIN, nodes)
  await admin.createTopic('t', { partitions: 6, replicas: 3 })
  await admin.users.setPassword('app', 'secret')
  await admin.rules.add([
    { user: 'app', operation: 'all', topic: 't' },
    { user: 'app', operation: 'read', group: 'g' },
  ])
  const app = await clientAs({ user: 'app', password: 'secret' }, nodes.slice(0, 1))
  await send(app, 't', 0, 100)
  await nodes[0]?.stop()
  await send(app, 't', 100, 200)
  expect(await valuesIn(app, 't')).toEqual(numbers(200))
  const read: string[] = []
  for await (const { value } of app.consumer('t', { group: 'g', start: 'earliest' })) {
    read.push(String(value))
    if (read.length === 200) break
  }
  expect(new Set(read).size).toBe(200)
}, 60_000)
