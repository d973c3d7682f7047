/** Record streams authenticate when they open, and close when their credential becomes invalid. */
import { describe, expect, it } from 'vitest'
import { createGrpcTransport } from '../../../client/transport/grpc-transport.ts'
import type { MessageStream, StreamEvents } from '../../../client/transport/transport.ts'
import type { TidemarkError } from '../../../protocol/errors.ts'
import type { FetchRequestMessage, FetchResponseMessage } from '../../../protocol/grpc/log-codec.ts'
import { nodeClock } from '../../../runtime/node.ts'
import type { TestNode } from '../cluster-support.ts'
import { ADMIN } from './auth-support.ts'
import { clientAs, startGuarded } from './client-support.ts'
import { NEVER, NEVER_MS } from '../../support/timeouts.ts'

interface Opened {
  readonly stream: MessageStream<FetchRequestMessage>
  readonly answered: Promise<FetchResponseMessage>
  readonly closed: Promise<TidemarkError>
}

function open(node: TestNode | undefined, direct: boolean, shown: string | undefined): Opened {
  const answered = Promise.withResolvers<FetchResponseMessage>()
  const closed = Promise.withResolvers<TidemarkError>()
  const events: StreamEvents<FetchResponseMessage> = { message: answered.resolve, closed: closed.resolve }
  const stream = createGrpcTransport(nodeClock, { direct })
    .connection(node?.address ?? '')
    .openFetch(events, shown)
  const empty = { topicId: Buffer.alloc(0), leaderEpochPlusOne: 0, lastEpochPlusOne: 0, offset: 0, suspect: false, maxBytes: 0 }
  const request = (correlationId: number, maxWaitMs: number): FetchRequestMessage => ({
    correlationId,
    maxWaitMs,
    minBytes: 1,
    maxBytes: 0,
    partitions: [{ topic: 't', partition: 0, ...empty }],
  })
  stream.send(request(1, 0))
  stream.send(request(2, NEVER_MS))
  return { stream, answered: answered.promise, closed: closed.promise }
}

describe.each([
  ['direct', true],
  ['gRPC', false],
])('a %s stream', (_, direct) => {
  it('S06: closes when its token is revoked or expires, even while a request is parked', async () => {
    const [node] = await startGuarded(1)
    const { admin } = await clientAs(ADMIN, node === undefined ? [] : [node])
    await admin.createTopic('t', { partitions: 1 })
    const removed = open(node, direct, `Bearer ${await admin.users.createToken('admin', 'one')}`)
    await removed.answered
    await admin.users.deleteToken('admin', 'one')
    expect(await removed.closed).toMatchObject({ code: 'UNAUTHENTICATED', message: 'the credential of admin was revoked or replaced' })
    const expires = Date.now() + 1000
    const short = open(node, direct, `Bearer ${await admin.users.createToken('admin', 'two', { expires })}`)
    await short.answered
    expect(await short.closed).toMatchObject({ code: 'UNAUTHENTICATED', message: 'the session of admin has expired' })
  })

  it('is rejected with missing or invalid credentials', async () => {
    const [node] = await startGuarded(1)
    for (const shown of [undefined, 'Bearer tmk_x', `Basic ${Buffer.from('admin:x').toString('base64')}`])
      expect(await open(node, direct, shown).closed, shown).toMatchObject({ code: 'UNAUTHENTICATED' })
  })
})

it('library consumers and producers fail immediately with UNAUTHENTICATED when their token is revoked', async () => {
  const nodes = await startGuarded(1)
  const { admin } = await clientAs(ADMIN, nodes)
  await admin.createTopic('t', { partitions: 1 })
  const app = await clientAs({ token: await admin.users.createToken('admin', 'app') }, nodes)
  await app.producer().send('t', { value: '1' })
  const reader = app.consumer('t', { start: 'earliest', maxWait: NEVER })[Symbol.asyncIterator]()
  await reader.next()
  await Promise.all([expect(reader.next()).rejects.toMatchObject({ code: 'UNAUTHENTICATED' }), admin.users.deleteToken('admin', 'app')])
  await expect(app.producer({}).send('t', { value: '2' })).rejects.toMatchObject({ code: 'UNAUTHENTICATED' })
})

it('a password change ends the sessions of the old password, and the new password authenticates', async () => {
  const nodes = await startGuarded(1)
  const { admin } = await clientAs(ADMIN, nodes)
  await admin.users.setPassword('app', 'old')
  await admin.rules.add([{ user: 'app', operation: 'all', topic: '*' }])
  await admin.createTopic('t', { partitions: 1 })
  const app = await clientAs({ user: 'app', password: 'old' }, nodes)
  const waiting = app.consumer('t', { start: 'latest' })[Symbol.asyncIterator]().next()
  waiting.catch(() => {})
  await app.producer().send('t', { value: '1' })
  await admin.users.setPassword('app', 'new')
  await expect(app.producer().send('t', { value: '2' })).rejects.toMatchObject({ code: 'UNAUTHENTICATED' })
  await (await clientAs({ user: 'app', password: 'new' }, nodes)).producer().send('t', { value: '3' })
})
