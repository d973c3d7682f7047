/** ACLs, idle connections, and the protection of a node without authentication. */
import { once } from 'node:events'
import http from 'node:http'
import { connect } from 'node:net'
import type { SQS } from '@aws-sdk/client-sqs'
import { describe, expect, it, onTestFinished } from 'vitest'
import { type RequiredPermission, SQS_PERMISSIONS } from '../../../broker/access/required-permissions.ts'
import { AUDIT_TOPIC } from '../../../protocol/naming/internal-topics.ts'
import { arnOf, errorOf, redriveTo, TestQueue } from '../../support/sqs.ts'
import { valuesIn } from '../cluster-support.ts'
import { OPEN_NODE, SECURED_CLUSTER } from '../topologies.ts'
import { shareSqs, sqsOf } from './sqs-support.ts'

describe('three secured nodes', () => {
  const shared = shareSqs(SECURED_CLUSTER.deploy)
  const clientWith = async (user: string, name: string, permissions: readonly RequiredPermission[]): Promise<SQS> => {
    const resources: Record<string, unknown> = { topic: name, group: `sqs.${name}`, cluster: true }
    await shared.cluster.createUser(user, permissions.map(({ operation, type }) => ({ operation, [type]: resources[type] })) as never)
    return sqsOf(shared.cluster, user)
  }

  /** Makes the queue a dead-letter queue without a current source. A task that is to be cancelled gets work for minutes. */
  const moveParameters = async (action: string, queue: TestQueue): Promise<object> => {
    const source = await shared.create(`source-${action}`, redriveTo(action))
    await source.set({ RedrivePolicy: '' })
    const SourceArn = arnOf(action)
    if (action !== 'CancelMessageMoveTask') return { SourceArn }
    for (let count = 0; count < 12; count++) await queue.sendAll('0123456789'.split(''))
    return shared.sqs.startMessageMoveTask({ SourceArn, DestinationArn: arnOf(`source-${action}`), MaxNumberOfMessagesPerSecond: 1 })
  }

  it.each(Object.entries(SQS_PERMISSIONS))('%s requires each of its permissions, and no others', async (action, all) => {
    const queue = await shared.create(action)
    await queue.send('a')
    const entry = { Id: 'a', MessageBody: 'a', ReceiptHandle: (await queue.next()).ReceiptHandle, VisibilityTimeout: 60 }
    // The SDK sends only the parameters that the action has.
    const parameters = { QueueName: action, AttributeNames: ['All'], Attributes: { DelaySeconds: '0' }, Tags: { a: 'b' }, TagKeys: ['a'] }
    if (action.includes('MoveTask')) Object.assign(parameters, await moveParameters(action, queue))
    const outcomeWith = async (user: string, permissions: readonly RequiredPermission[]): Promise<string> => {
      const sqs = await clientWith(user, action, permissions)
      if (action === 'ListQueues') return (await sqs.listQueues()).QueueUrls?.length === 1 ? 'ok' : 'AccessDenied'
      const method = action.replace(/^./, (letter) => letter.toLowerCase()) as 'sendMessageBatch'
      const sent = sqs[method]({ ...queue.at, ...entry, ...parameters, Entries: [entry] })
      return errorOf(sent.then(({ Failed }) => expect(Failed).toBeUndefined()))
    }
    const required = all[0]?.or === undefined ? all : all.slice(0, 1)
    for (const at of required.keys()) expect(await outcomeWith(`${action}-${at}`, required.toSpliced(at, 1))).toMatch(/^AccessDenied/)
    expect(await outcomeWith(action, required)).toBe('ok')
  })

  it('ends a long poll when its permission is revoked', async () => {
    const created = await shared.create('revoked')
    const queue = new TestQueue(await clientWith('worker', 'revoked', SQS_PERMISSIONS.ReceiveMessage), 'revoked')
    const polls = [errorOf(queue.next()), errorOf(queue.next())]
    await Promise.all([created.send('a'), Promise.race(polls)])
    await shared.cluster.admin.admin.rules.remove([{ user: 'worker', resource: { group: 'sqs.revoked' } }])
    expect((await Promise.all(polls)).sort()).toEqual([expect.stringMatching(/^AccessDenied/), 'ok'])
  })

  it('audits the creation, purge and deletion of a queue', async () => {
    const { sqs, at } = await shared.create('audited')
    await sqs.purgeQueue(at)
    await sqs.deleteQueue(at)
    const events = async () => (await valuesIn(shared.cluster.admin, AUDIT_TOPIC)).map(String).filter((event) => event.includes('audited'))
    const expected = ['create', 'purge', 'delete'].map((action) => expect.stringMatching(`(?=.*User:app).*"${action}"`))
    await expect.poll(events).toEqual(expect.arrayContaining(expected))
  })

  it('does not let a redrive policy copy messages that its author may not read or write', async () => {
    await Promise.all([shared.create('secret'), shared.create('public')])
    const queue = new TestQueue(await clientWith('author', 'secret', SQS_PERMISSIONS.SetQueueAttributes), 'secret')
    for (const grant of [{ operation: 'write', topic: 'public' } as const, { operation: 'read', topic: 'secret' } as const]) {
      expect(await errorOf(queue.set(redriveTo('public')))).toMatch(/^AccessDenied/)
      await shared.cluster.admin.admin.rules.add([{ user: 'author', ...grant }])
      await shared.cluster.untilInSync()
    }
    await queue.set(redriveTo('public'))
  })
})

describe('one open node', () => {
  const shared = shareSqs(OPEN_NODE.deploy)
  const list = async (headers: object, agent: http.Agent | false = false): Promise<http.IncomingMessage> => {
    const options = { method: 'POST', agent, headers: { 'x-amz-target': 'AmazonSQS.ListQueues', ...headers } }
    const [response] = await once(http.request(shared.cluster.url('/'), options).end('{}'), 'response')
    return response.resume()
  }

  it('refuses an unknown host name, with or without a signature', async () => {
    for (const headers of [{}, { authorization: 'AWS4-HMAC-SHA256 x' }]) {
      expect((await list({ ...headers, host: 'rebound.example' })).statusCode).toBe(403)
      expect((await list({ ...headers, host: 'localhost' })).statusCode).toBe(200)
    }
  })

  it('keeps an idle connection for longer after a request to SQS or the HTTP API than after one that anyone may send', async () => {
    const agent = new http.Agent({ keepAlive: true })
    onTestFinished(() => agent.destroy())
    const { socket } = await list({}, agent)
    const api = connect(shared.cluster.entry.port, '127.0.0.1')
    onTestFinished(() => void api.destroy())
    api.write('GET /healthz HTTP/1.1\r\nhost: localhost\r\n\r\n')
    expect(String(await once(api, 'data'))).toMatch(/keep-alive: timeout=120/i)
    const other = connect(shared.cluster.entry.port, '127.0.0.1').resume()
    other.write('GET /livez HTTP/1.1\r\nhost: localhost\r\n\r\n')
    await once(other, 'close')
    expect((await list({}, agent)).socket === socket).toBe(true)
    expect(api.readyState).toBe('open')
  })
})
