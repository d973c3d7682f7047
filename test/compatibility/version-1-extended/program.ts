/**
 * A program written against version 2 of the library and the HTTP API. It covers what version 2 added. It is never changed: if it no longer
 * type-checks or runs, the library is no longer compatible.
 */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer, type IncomingMessage } from 'node:http'
import type { AddressInfo } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import {
  type AuthOptions,
  connect,
  type CreatePushOptions,
  type DeadLetter,
  type DeadLetterResult,
  type JobHandler,
  json,
  type OnDecodeError,
  type PeekedJob,
  type PushAttempt,
  type PushDescription,
  type Queue,
  type QueueDescription,
  type QueueName,
  type QuotaDescription,
  type ReceiveOptions,
  Reject,
  type Rule,
  type ScheduleDescription,
  type Tidemark,
  type Time,
  topic,
  type UserInfo,
  type Verdict,
  type WorkOptions,
} from '../../../client/index.ts'

interface Mail {
  readonly to: string
}

const Mails = topic('mails', { key: 'string', value: json<Mail>() })
const Later = topic('later', { key: 'string', value: 'string' })

export async function program(address: string): Promise<void> {
  await using tm = await connect(address, { proxy: false, tls: false })
  for (const name of ['mails', 'later', 'events', 'web']) await tm.admin.createTopic(name, { partitions: 1 })
  await access(tm, address)
  await queues(tm)
  await jobsByHand(tm)
  await timers(tm)
  await consumers(tm)
  await webhooks(tm)
  await http(address)
}

async function access({ admin: { users, rules, quotas } }: Tidemark, address: string): Promise<void> {
  await users.setPassword('app', 'a long enough password')
  const expires: Time = new Date(Date.now() + 3_600_000)
  const token: string = await users.createToken('app', 'ci', { expires })
  const credentials: AuthOptions[] = [{ user: 'app', password: 'a long enough password' }, { token }]
  for (const auth of credentials) {
    await using tm = await connect(address, { auth })
    assert.equal((await tm.admin.describeTopic('mails')).name, 'mails')
  }
  const granted: Rule[] = [
    { user: 'app', operation: 'read', topic: 'mails.*' },
    { user: 'app', operation: 'read', group: 'mailers', host: '127.0.0.1' },
    { user: 'app', operation: 'alter', cluster: true, denied: true },
  ]
  await rules.add(granted)
  const verdict: Verdict = await rules.check('app', 'read', { topic: 'mails.eu' })
  assert.deepEqual([verdict.allowed, verdict.admin, verdict.rule?.operation], [true, false, 'read'])
  assert.equal((await rules.list({ resource: { topic: 'mails.eu' }, matching: true })).length, 1)
  assert.equal((await rules.remove([{ user: 'app', denied: true }])).length, 1)
  const user: UserInfo | undefined = (await users.list()).find((one) => one.user === 'app')
  assert.deepEqual([user?.ruleCount, user?.tokens[0]?.name, user?.tokens[0]?.expiresMs], [2, 'ci', expires.getTime()])
  assert.ok(user?.passwords.includes('SCRAM-SHA-256'))

  await quotas.set({ user: 'app', clientId: 'batch' }, { produce: '1MiB', consume: null })
  const quota: QuotaDescription | undefined = (await quotas.list())[0]
  assert.deepEqual([quota?.user, quota?.clientId, quota?.produceBytes, quota?.consumeBytes], ['app', 'batch', 2 ** 20, undefined])
  await quotas.delete({ user: 'app', clientId: 'batch' })
  await users.deleteToken('app', 'ci')
  await users.delete('app')
  assert.deepEqual(await rules.list(), [])
}

async function queues(tm: Tidemark): Promise<void> {
  const name: QueueName = { topic: 'mails', group: 'mailers' }
  await tm.producer().send(
    Mails,
    ['retried', 'rejected', 'last'].map((to) => ({ key: 'customer', value: { to } })),
  )
  const stop = new AbortController()
  const attempts: string[] = []
  const handler: JobHandler<string, Mail> = ({ value, attempt }, { signal }) => {
    signal.throwIfAborted()
    attempts.push(`${value?.to} ${attempt}`)
    if (value?.to === 'retried' && attempt === 1) throw new Error('try again')
    if (value?.to === 'rejected') throw new Reject('unknown address')
    if (value?.to === 'last') stop.abort()
  }
  const errors: unknown[] = []
  const options: WorkOptions<string, Mail> = {
    concurrency: 2,
    ordering: 'key',
    lease: '1m',
    timeout: '1m',
    closeTimeout: '1m',
    retry: { attempts: 3, backoff: '10ms', backoffMax: '1s' },
    signal: stop.signal,
    onError: (error) => void errors.push(error),
  }
  const queue: Queue<string, Mail> = tm.queue(Mails, { group: name.group, start: 'earliest' })
  await queue.work(handler, options)
  assert.deepEqual([attempts, errors.length], [['retried 1', 'retried 2', 'rejected 1', 'last 1'], 2])

  const { deadLetters } = tm.admin.queues
  const letters: DeadLetter[] = []
  while (letters.length === 0)
    await deadLetters.list(name, { reason: 'unknown', key: 'customer', onLetter: (letter) => void letters.push(letter) })
  assert.deepEqual([letters[0]?.origin, letters[0]?.attempts, letters[0]?.redriven], [{ topic: 'mails', partition: 0, offset: 1n }, 1, 0])
  const planned: DeadLetterResult = await deadLetters.drop(name, { dryRun: true, since: 0 })
  const redriven = await deadLetters.redrive(name, { max: 1, rate: 100 })
  assert.deepEqual([planned.count, redriven.count, redriven.exhausted], [1, 1, 0])
}

async function jobsByHand(tm: Tidemark): Promise<void> {
  const name: QueueName = { topic: 'mails', group: 'by-hand' }
  const options: ReceiveOptions = { max: 1, lease: '1m', attempts: 5 }
  for await (const job of tm.queue(Mails, { group: name.group }).receive(options)) {
    await job.extend('2m')
    if (job.offset === 0n) await job.ack()
    else {
      await job.retry({ after: '1h', reason: 'later' })
      break
    }
  }
  const { queues: admin, groups } = tm.admin
  const peeked: PeekedJob[] = await admin.peek(name, 0, { max: 1 })
  assert.deepEqual([peeked[0]?.offset, peeked[0]?.state, peeked[0]?.attempts], [1n, 'delayed', 1])
  await groups.pause(name.group)
  const described: QueueDescription | undefined = (await admin.describe(name))[0]
  assert.deepEqual(
    [described?.ready, described?.delayed, described?.leased, described?.startOffset, described?.paused],
    [2, 1, 0, 1n, true],
  )
  await groups.resume(name.group)
  await admin.retryNow(name)
  assert.equal(await admin.purge(name), 3)
}

async function timers(tm: Tidemark): Promise<void> {
  const receipt = await tm.producer().send(Later, { value: 'delayed', delay: '10ms' })
  assert.deepEqual([receipt.partition, receipt.offset, typeof receipt.deliverAt], [-1, -1n, 'number'])
  await tm.producer().send(Later, { value: 'next year', deliverAt: new Date(Date.now() + 365 * 86_400_000) })
  const { schedules } = tm.admin
  const created: ScheduleDescription = await schedules.create('leap-day', {
    cron: '0 3 29 2 *',
    zone: 'Europe/Berlin',
    to: Later,
    key: 'k',
    value: 'scheduled',
  })
  assert.deepEqual([created.topic, created.zone, created.paused, typeof created.next], ['later', 'Europe/Berlin', false, 'number'])
  await schedules.runNow('leap-day')
  const values: unknown[] = []
  for await (const { value } of tm.consumer(Later, { start: 'earliest' })) if (values.push(value) === 2) break
  assert.deepEqual(new Set(values), new Set(['delayed', 'scheduled']))
  await schedules.pause('leap-day')
  assert.deepEqual(
    (await schedules.list()).map(({ name, paused, raw }) => [name, paused, String(raw)]),
    [['leap-day', true, 'scheduled']],
  )
  await schedules.resume('leap-day')
  await schedules.delete('leap-day')
}

async function consumers(tm: Tidemark): Promise<void> {
  const onDecodeError: OnDecodeError = 'skip'
  const notJson = topic('later', { value: json<Mail>() })
  assert.deepEqual(await Array.fromAsync(tm.consumer(notJson, { start: 'earliest', end: 'now', onDecodeError })), [])
  const stop = new AbortController()
  await tm.consumer(Later, { group: 'readers', start: 'earliest' }).run(
    ({ offset }) => {
      if (offset === 0n) throw new Reject('cannot be handled')
      stop.abort()
    },
    { onFailure: 'dead-letter', signal: stop.signal },
  )
  assert.equal((await tm.admin.queues.deadLetters.list({ topic: 'later', group: 'readers' })).count, 1)
}

async function webhooks(tm: Tidemark): Promise<void> {
  const server = createServer((request, response) => request.resume().on('end', () => response.writeHead(204).end()))
  await once(server.listen(0, '127.0.0.1'), 'listening')
  try {
    const { push } = tm.admin
    const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}/hook`
    const options: CreatePushOptions = { topic: 'events', url, start: 'earliest', filter: ['key=a*'], headers: { 'x-source': 'program' } }
    assert.match((await push.create('hook', options)).secret ?? '', /^whsec_/)
    const received = once(server, 'request')
    await tm.producer().send(
      'events',
      ['b', 'a1'].map((key) => ({ key, value: 'event' })),
    )
    const [{ headers }] = (await received) as [IncomingMessage]
    assert.deepEqual([headers['tidemark-key'], headers['tidemark-offset'], headers['x-source']], ['a1', '1', 'program'])
    assert.match(String(headers['webhook-signature']), /^v1,/)
    while ((await push.describe('hook')).delivered === 0) await sleep(10)
    const tested: Pick<PushAttempt, 'status' | 'problem'> = await push.test('hook')
    assert.deepEqual([tested.status, tested.problem], [204, undefined])
    await push.update('hook', { concurrency: 2, attempts: 3, timeout: '5s', backoff: '1s' })
    assert.match(await push.rotateSecret('hook'), /^whsec_/)
    await push.pause('hook')
    const hook: PushDescription | undefined = (await push.list())[0]
    assert.deepEqual(
      [hook?.url, hook?.concurrency, hook?.attempts, hook?.timeoutMs, hook?.backoffMs, hook?.paused],
      [url, 2, 3, 5000, 1000, true],
    )
    await push.resume('hook')
    await push.delete('hook')
  } finally {
    server.close()
    server.closeAllConnections()
  }
}

async function http(address: string): Promise<void> {
  async function call<Body>(path: string, body?: object, headers: Record<string, string> = {}): Promise<Body & { status: number }> {
    const post = body && { method: 'POST', body: JSON.stringify(body) }
    const response = await fetch(`http://${address}${path}`, { ...post, headers: { 'content-type': 'application/json', ...headers } })
    return { ...((await response.json()) as Body), status: response.status }
  }
  const records = [{ key: 'a', value: { total: 9 }, headers: { source: 'program' } }, { value: 'text' }, { valueBase64: '/wA=' }]
  assert.equal((await call('/topics/web/records', { records }, { 'if-match': '0' })).status, 200)
  const conflict = await call<{ code: string }>('/topics/web/records', { value: 'late' }, { 'if-match': '0' })
  assert.deepEqual([conflict.status, conflict.code], [409, 'UNEXPECTED_OFFSET'])

  const first = await call<{ records: object[]; next: string }>('/topics/web/records?from=earliest&partition=0&limit=1&wait=20s')
  const rest = await call<{ records: object[] }>(first.next.replace('limit=1', 'limit=10'))
  assert.partialDeepStrictEqual(
    [...first.records, ...rest.records],
    records.map((record, offset) => ({ ...record, partition: 0, offset })),
  )

  const { jobs } = await call<{ jobs: { receipt: string }[] }>('/queues/web/receive', { group: 'web', max: 3, wait: '20s', lease: '1m' })
  const [done, retried, rejected] = jobs.map(({ receipt }) => receipt)
  const settled = [
    await call('/queues/web/extend', { receipt: done, lease: '2m' }),
    await call('/queues/web/ack', { receipts: [done] }),
    await call('/queues/web/retry', { receipt: retried, after: '1h', reason: 'later' }),
    await call('/queues/web/reject', { receipt: rejected, reason: 'malformed' }),
  ]
  assert.deepEqual(
    settled.map(({ status }) => status),
    [200, 200, 200, 200],
  )
  const described = await call<{ topics: { name: string }[] }>('/tidemark.v1.Cluster/DescribeTopics', { topics: ['web'] })
  assert.equal(described.topics[0]?.name, 'web')
  assert.partialDeepStrictEqual(await call('/topics/missing/records'), { status: 404, code: 'UNKNOWN_TOPIC', retriable: false })
}
