/** A webhook stops when its owner is deleted or loses a permission. */
import type { ServerResponse } from 'node:http'
import { expect, it } from 'vitest'
import { SECURED_CLUSTER } from '../topologies.ts'
import { Receiver } from './push-support.ts'

const READ = [
  { operation: 'read', topic: 'orders' },
  { operation: 'read', group: 'hook' },
] as const

async function setUp() {
  const cluster = await SECURED_CLUSTER.deploy({ settings: { pushAllow: ['127.0.0.1'] } })
  await cluster.createTopic('orders', { partitions: 1 })
  const { token } = await cluster.createUser('ann', READ)
  const receiver = await Receiver.start()
  const ann = await cluster.connect({ auth: { token } })
  await ann.admin.push.create('hook', { topic: 'orders', url: receiver.url, concurrency: 2 })
  const producer = cluster.admin.producer()
  const { admin } = cluster.admin
  return {
    admin,
    cluster,
    receiver,
    send: (value: string) => producer.send('orders', { key: value, value }),
    trouble: () => expect.poll(async () => (await admin.push.describe('hook')).trouble, { interval: 20 }),
  }
}

it('a webhook survives the revocation of a token, and stops when its owner is deleted although an ACL still allows the name', async () => {
  const { admin, cluster, receiver, send, trouble } = await setUp()
  // Revoking the owner's token does not stop the webhook, because the owner may still have a client certificate.
  await admin.users.deleteToken('ann', 'test')
  await send('without a token')
  await receiver.count(1)
  expect((await admin.push.describe('hook')).owner).toBe('User:ann')

  await admin.users.delete('ann')
  await trouble().toContain('its owner User:ann was deleted')
  await send('created again')
  expect(receiver.bodies).toEqual(['without a token'])
  // A new user with the same name and permissions inherits nothing.
  const { token } = await cluster.createUser('ann', READ)
  expect(await admin.push.describe('hook')).toMatchObject({ owner: 'Deleted:User:ann', trouble: expect.stringContaining('was deleted') })
  await (await cluster.connect({ auth: { token } })).admin.push.update('hook', { takeOwnership: true })
  await receiver.count(2)

  await admin.rules.add(READ.map((grant) => ({ ...grant, user: '*' })))
  await admin.users.delete('ann')
  await trouble().toContain('its owner User:ann was deleted')
  await send('deleted')
  expect((await admin.push.describe('hook')).owner).toBe('Deleted:User:ann')
  expect(receiver.bodies).toEqual(['without a token', 'created again'])

  await cluster.tm.admin.push.update('hook', { takeOwnership: true })
  await receiver.count(3)
  expect(await admin.push.describe('hook')).toMatchObject({ owner: 'User:app', trouble: undefined })
})

it('records that were leased before a revocation are not sent after it, and those in flight are not sent twice', async () => {
  const { admin, cluster, receiver, send, trouble } = await setUp()
  const held: ServerResponse[] = []
  receiver.reply = (_, response) => void held.push(response)
  const values = ['1', '2', '3', '4', '5', '6']
  await Promise.all(values.map(send))
  await receiver.count(2)
  await admin.rules.remove([{ user: 'ann', resource: { topic: 'orders' } }])
  await cluster.untilInSync()
  receiver.reply = (_, response) => void response.end()
  for (const response of held) response.end()
  await trouble().toContain('User:ann may not read')
  expect(receiver.bodies).toHaveLength(2)

  await admin.rules.add([{ ...READ[0], user: 'ann' }])
  await receiver.count(values.length)
  expect(receiver.bodies.toSorted()).toEqual(values)
})

it('rotating the secret keeps the owner, and a new header makes the caller the owner unless records are withheld', async () => {
  const { admin, cluster, receiver, send } = await setUp()
  const owner = async (): Promise<string> => (await admin.push.describe('hook')).owner
  await admin.push.rotateSecret('hook')
  expect(await owner()).toBe('User:ann')
  await cluster.tm.admin.push.update('hook', { headers: { 'x-account': 'app' } })
  expect(await owner()).toBe('User:app')

  await admin.rules.remove([{ user: 'app', resource: { topic: '*' } }])
  await cluster.untilInSync()
  await send('withheld')
  await admin.push.rotateSecret('hook')
  const headers = { 'x-account': 'admin' }
  await expect(admin.push.update('hook', { headers })).rejects.toThrow('pass --take-ownership')
  expect(await owner()).toBe('User:app')
  await admin.push.update('hook', { headers, takeOwnership: true })
  await receiver.count(1)
  expect(receiver.received).toMatchObject([{ body: 'withheld', headers }])
})
