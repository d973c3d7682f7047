/** Access keys on real nodes, used by the AWS SDK. */
import { inspect } from 'node:util'
import { Kafka, logLevel } from 'kafkajs'
import { beforeAll, describe, expect, it } from 'vitest'
import { AUDIT_TOPIC } from '../../../protocol/naming/internal-topics.ts'
import { type Credentials, sign } from '../../support/signed-requests.ts'
import { sqsAt } from '../../support/sqs.ts'
import { Bucket, untilArchived } from '../archive/archive-support.ts'
import { type TestNode, valuesIn } from '../cluster-support.ts'
import { untilParked } from '../forwarding/support.ts'
import { type Deployment, OPEN_NODE, SECURED_CLUSTER } from '../topologies.ts'
import { guardedNodes, ADMIN } from './auth-support.ts'
import { clientAs } from './client-support.ts'

/** `ok`, or the type of the error. */
function outcomeOf(call: Promise<unknown>): Promise<string> {
  return call.then(
    () => 'ok',
    ({ name }: Error) => name,
  )
}

it('a node without authentication creates keys and ignores signatures', async () => {
  const cluster = await OPEN_NODE.deploy()
  const key = await cluster.tm.admin.users.createAccessKey('app')
  for (const credentials of [key, { ...key, secretAccessKey: 'wrong' }, { accessKeyId: 'x', secretAccessKey: 'x' }])
    expect(await outcomeOf(sqsAt(cluster.url(''), credentials).listQueues())).toBe('ok')
})

describe('three secured nodes', () => {
  const bucket = new Bucket()
  let cluster: Deployment
  beforeAll(async () => {
    cluster = await SECURED_CLUSTER.deploy(bucket.options({}, { shared: true }))
    return () => cluster.close()
  })
  const users = () => cluster.admin.admin.users
  const sqsAs = (key: Credentials, node?: TestNode) => sqsAt(cluster.url('', node), key)
  const everywhere = (key: Credentials) => Promise.all(cluster.nodes.map((node) => outcomeOf(sqsAs(key, node).listQueues())))
  const createQueue = async (key: Credentials, QueueName: string) => (await sqsAs(key).createQueue({ QueueName })).QueueUrl

  it('a key works on every node at once, is listed as a token, and ends with its user', async () => {
    const key = await users().createAccessKey('brief', { name: 'celery' })
    expect(await everywhere(key)).toEqual(['ok', 'ok', 'ok'])
    expect((await users().list()).find(({ user }) => user === 'brief')?.tokens).toEqual([
      { name: 'celery', createdMs: expect.any(Number), isAccessKey: true },
    ])
    await expect(users().createToken('brief', 'celery')).rejects.toMatchObject({ code: 'UNACCEPTABLE_CREDENTIAL' })
    await users().delete('brief')
    await cluster.untilInSync()
    expect(await everywhere(key)).toEqual(Array(3).fill('InvalidClientTokenId'))
  })

  it('a key has the ACLs and quotas of its user', async () => {
    const QueueUrl = await createQueue(await users().createAccessKey('app'), 'limited')
    await cluster.admin.admin.rules.add([{ user: 'sender', operation: 'write', topic: 'limited' }])
    await cluster.admin.admin.quotas.set({ user: 'sender' }, { produce: 1000 })
    const sqs = sqsAs(await users().createAccessKey('sender'))
    await expect(sqs.receiveMessage({ QueueUrl })).rejects.toMatchObject({
      name: 'AccessDenied',
      message: expect.stringContaining('User:sender'),
    })
    const send = () => outcomeOf(sqs.sendMessage({ QueueUrl, MessageBody: 'x'.repeat(500_000) }))
    expect([await send(), await send()]).toEqual(['ok', 'RequestThrottled'])
  })

  it('revocation ends long polls at the leader and at a forwarding node', async () => {
    const [key, other] = await Promise.all([users().createAccessKey('app'), users().createAccessKey('app')])
    const QueueUrl = await createQueue(key, 'revoked')
    const polls = [cluster.entry, await cluster.leaderOf('revoked')].map((node) =>
      outcomeOf(sqsAs(key, node).receiveMessage({ QueueUrl, WaitTimeSeconds: 20 })),
    )
    await untilParked(cluster, 'revoked')
    await users().deleteToken('app', key.name)
    expect(await Promise.all(polls)).toEqual(['InvalidClientTokenId', 'InvalidClientTokenId'])
    await sqsAs(other).sendMessage({ QueueUrl, MessageBody: 'later' })
    const { Messages } = await sqsAs(other).receiveMessage({ QueueUrl, WaitTimeSeconds: 20, MessageSystemAttributeNames: ['All'] })
    expect(Messages).toMatchObject([{ Body: 'later', Attributes: { ApproximateReceiveCount: '1' } }])
  })

  it('expiry ends a long poll and rejects later requests', async () => {
    const QueueUrl = await createQueue(await users().createAccessKey('app'), 'expired')
    const sqs = sqsAs(await users().createAccessKey('app', { expires: Date.now() + 2000 }))
    await expect(sqs.receiveMessage({ QueueUrl, WaitTimeSeconds: 20 })).rejects.toThrow('has expired')
    await expect.poll(() => outcomeOf(sqs.listQueues())).toBe('ExpiredToken')
  })

  it('the rejection of a wrong clock lets the SDK correct it', async () => {
    const sqs = sqsAs(await users().createAccessKey('app'))
    sqs.config.systemClockOffset = -3_600_000
    expect([await outcomeOf(sqs.listQueues()), await outcomeOf(sqs.listQueues())]).toEqual(['RequestExpired', 'ok'])
  })

  it('a token works as a bearer token but not as a key id, and a signature works only for SQS', async () => {
    const token = cluster.user?.token ?? ''
    const headers = await sign(await users().createAccessKey('app'), { headers: { host: cluster.entry.address } })
    const statusOf = async (changed: Record<string, string>) =>
      (await cluster.fetch('/', { method: 'POST', body: '{}', headers: { ...headers, ...changed } })).status
    expect([await statusOf({}), await statusOf({ authorization: `Bearer ${token}` })]).toEqual([200, 200])
    expect(await outcomeOf(sqsAs({ accessKeyId: token, secretAccessKey: token }).listQueues())).toBe('InvalidClientTokenId')
    expect((await cluster.fetch('/metrics', { headers })).status).toBe(401)
  })

  it('a key works in a cluster that is restored from the archive', async () => {
    const key = await users().createAccessKey('restored')
    await untilArchived(cluster)
    const [node] = (await guardedNodes(1, {}, bucket.options().settings)) as [TestNode]
    await node.start(bucket.options().start)
    await (await clientAs(ADMIN, [node])).admin.archive.restoreCluster({ latest: true, replicas: 1 })
    expect(await outcomeOf(sqsAt(`http://${node.address}`, key).listQueues())).toBe('ok')
  })
})

it('the id and the secret are not tokens or passwords, and appear in neither the log nor the audit topic', async () => {
  const [node] = (await guardedNodes(1)) as [TestNode]
  const lines: string[] = []
  const record = (...line: unknown[]): void => void lines.push(inspect(line, { depth: 10 }))
  node.log = { debug: record, info: record, warn: record, error: record }
  await node.start()
  const tm = await clientAs(ADMIN, [node])
  const key = await tm.admin.users.createAccessKey('app', { name: 'celery' })
  const { accessKeyId: id, secretAccessKey: secret } = key
  const url = `http://${node.address}`
  for (const authorization of [`Bearer ${id}`, `Bearer tmk_${id}`, `Bearer ${secret}`, `Basic ${btoa(`${id}:${secret}`)}`])
    expect((await fetch(`${url}/metrics`, { headers: { authorization } })).status).toBe(401)
  for (const [username, password] of Object.entries({ token: id, app: id, [id]: secret })) {
    const sasl = { mechanism: 'plain', username, password } as const
    const admin = new Kafka({ brokers: [node.address], sasl, retry: { retries: 0 }, logLevel: logLevel.NOTHING }).admin()
    await expect(admin.connect()).rejects.toThrow('authentication failed')
    await admin.disconnect()
  }
  const attempt = (credentials: Credentials) => outcomeOf(sqsAt(url, credentials).listQueues())
  expect([await attempt(key), await attempt(key)]).toEqual(['ok', 'ok'])
  expect(await attempt({ accessKeyId: secret, secretAccessKey: id })).toBe('InvalidClientTokenId')
  expect(await attempt({ ...key, accessKeyId: `${id}/` })).toBe('IncompleteSignature')
  expect(await attempt({ ...key, secretAccessKey: 'wrong' })).toBe('SignatureDoesNotMatch')
  await tm.admin.users.deleteToken('app', 'celery')
  expect(await attempt(key)).toBe('InvalidClientTokenId')

  const audit = async () => (await valuesIn(tm, AUDIT_TOPIC)).join('\n')
  await expect.poll(audit).toContain('the access key celery of app was revoked')
  expect(lines.filter((line) => /access\.logged-in.*User:app/s.test(line))).toHaveLength(1)
  for (const text of [await audit(), lines.join('\n')]) {
    expect(text).toContain('access key of app')
    expect(text).toContain('does not match the access key celery of app')
    expect([text.includes(id), text.includes(secret)]).toEqual([false, false])
  }
})
