/** Dead letters in the topic that `jobs.dead.letter.topic` names. */
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import tls from 'node:tls'
import { afterEach, beforeAll, describe, expect, it, vi } from 'vitest'
import { Originals } from '../../../broker/queues/dead-letters/originals.ts'
import { APIS } from '../../../broker/transport/kafka/apis.ts'
import type { CreateTopicOptions, DeadLetterAdmin, QueueName, Tidemark } from '../../../client/index.ts'
import { TARGET_KEY } from '../../../protocol/jobs/dead-letter-targets.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { RawClient } from '../../support/raw-kafka-client.ts'
import { Bucket, untilArchived } from '../archive/archive-support.ts'
import { sayAll } from '../auth/kafka-support.ts'
import { call } from '../http/http-support.ts'
import { queueSettings } from '../jobs/job-support.ts'
import { authority } from '../tls-support.ts'
import { type Deployment, SECURED_CLUSTER, TOPOLOGIES } from '../topologies.ts'
import { forgedLetter, lettersOf, numbered, rejectAll, valuesOf } from './support.ts'

const to = (target: string) => ({ [TARGET_KEY]: target })

/** Sets a target with `IncrementalAlterConfigs`, and returns the response as JSON. */
async function setWithKafka({ entry }: Deployment, token: string, topic: string, target: string): Promise<string> {
  const socket = tls.connect({ host: '127.0.0.1', port: entry.port, ca: authority.cert })
  await once(socket, 'secureConnect')
  using client = new RawClient(socket)
  await sayAll(client, 'OAUTHBEARER', `n,,\x01auth=Bearer ${token}\x01\x01`)
  const { schema } = APIS.find(({ name }) => name === 'IncrementalAlterConfigs') as (typeof APIS)[number]
  const resources = [{ resourceType: 2, resourceName: topic, configs: [{ name: TARGET_KEY, configOperation: 0, value: target }] }]
  return JSON.stringify(await client.ask(schema, 1, { resources, validateOnly: false } as never))
}

afterEach(() => void vi.restoreAllMocks())

describe.each(TOPOLOGIES)('$name', ({ deploy, isSecured }) => {
  let cluster: Deployment
  let tm: Tidemark
  let letters: DeadLetterAdmin
  beforeAll(async () => {
    cluster = await deploy({ shared: true, settings: queueSettings({ unfinished: 20 }) })
    tm = cluster.tm
    letters = tm.admin.queues.deadLetters
    return () => cluster.close()
  })

  async function create(topic: string, configs: CreateTopicOptions['configs'] = {}, partitions = 1): Promise<QueueName> {
    await tm.admin.createTopic(topic, { partitions, configs })
    await cluster.untilInSync()
    return { topic, group: 'g' }
  }

  async function alter(topic: string, set: Record<string, string>): Promise<void> {
    await tm.admin.alterConfigs(topic, { set })
    await cluster.untilInSync()
  }

  async function fail(queue: QueueName, ...values: (string | Buffer)[]): Promise<void> {
    const records = values.map((value) => ({ key: 'k', value }))
    await tm.producer().send(queue.topic, records)
    await rejectAll(tm, queue)
  }

  /** Acknowledges the next `count` jobs, and returns their values. */
  async function take({ topic, group }: QueueName, count: number): Promise<string[]> {
    const values: string[] = []
    for await (const job of tm.queue(topic, { group }).receive({ ordering: 'key' })) {
      await job.ack()
      if (values.push(String(job.value)) === count) break
    }
    return values
  }

  const listed = async (queue: QueueName) => (await lettersOf(tm, queue)).map(({ value }) => String(value))
  const recordsOf = (topic: string) => Array.fromAsync(tm.consumer(topic, { start: 'earliest', end: 'now' }))

  /** Fails a job, which must wait with a warning until `fix` has run. */
  async function expectBlocked(queue: QueueName, cause: string, fix: () => Promise<unknown>): Promise<void> {
    await cluster.untilInSync()
    const before = await letters.list(queue)
    const failing = fail(queue, randomBytes(3000))
    const warnings = [{ code: 'QUEUE_DEAD_LETTERS_BLOCKED', message: expect.stringContaining(cause) as unknown }]
    await expect.poll(() => tm.admin.queues.describe(queue)).toMatchObject([{ dead: 1, warnings }])
    await fix()
    await failing
    expect(await letters.list(queue)).toMatchObject({ count: before.count + 1 })
  }

  it.each([
    ['standard', 'sqs'],
    ['none', 'dead'],
  ])('with sqs.queue=%s, sources share a target and resolve only their own letters', async (type, prefix) => {
    const target = { ...(await create(type, { 'sqs.queue': type, 'retention.hold.unfinished': 'true' })), group: `${prefix}.${type}` }
    const [a, b] = [await create(`${type}-a`, to(type)), await create(`${type}-b`, to(type), 3)]
    await fail(a, 'deleted')
    expect(await take(target, 1)).toEqual(['deleted'])
    await tm.producer().send(type, forgedLetter(a, { key: 'k', value: 'own' }))
    await fail(a, 'redriven', 'dropped')
    await fail(b, 'other')
    expect(await listed({ ...a, group: 'another' })).toEqual([])
    expect(await letters.redrive(a, { max: 1 })).toMatchObject({ count: 1 })
    expect(await letters.drop(a)).toMatchObject({ count: 1 })
    expect(await valuesOf(tm, a.topic)).toEqual(['deleted', 'redriven', 'dropped', 'redriven'])
    expect([await listed(a), await listed(b)]).toEqual([[], ['other']])
    expect(await tm.admin.queues.describe(target)).toMatchObject([{ ready: 2 }])
    await alter(type, { 'backlog.max.records': '3' })
    await fail(b, 'fits')
    expect(await take(target, 3)).toEqual(['own', 'other', 'fits'])
    expect(await listed(b)).toEqual([])
    const metrics = await fetch(cluster.url('/metrics', await cluster.leaderOf(type)), { headers: { ...cluster.user?.headers } })
    expect(await metrics.text()).toContain(`tidemark_dead_letter_last_timestamp_seconds{topic="${type}"`)
  })

  it("a copy keeps its headers, but not the effect of its job options, and can move on to the target's own target", async () => {
    await create('last')
    const middle = { ...(await create('middle', to('last'))), group: 'dead.middle' }
    const first = await create('first', to('middle'))
    const headers = { 'tidemark-sqs-id': 'id', 'tidemark-job-dedupe': 'same' }
    await tm.producer().send('middle', { key: 'k', value: 'own', headers })
    await tm.producer().send('first', { key: 'k', value: 'late', headers: { ...headers, 'tidemark-job-expires': `${Date.now() - 5000}` } })
    await rejectAll(tm, first)
    expect(await letters.redrive(first)).toMatchObject({ count: 1 })
    await rejectAll(tm, first)
    expect(await take(middle, 1)).toEqual(['own'])
    await rejectAll(tm, middle, () => 'delivered')
    expect(await listed(first)).toEqual([])
    const [letter] = await recordsOf('last')
    expect(letter?.toJSON?.().headers).toMatchObject({ ...headers, 'tidemark-dead-topic': 'middle', 'tidemark-dead-reason': 'delivered' })
  })

  it('writes a key to the partition that producers use, also after the target has grown', async () => {
    await create('wide', {}, 2)
    const queue = await create('narrow', to('wide'), 2)
    await tm.admin.growTopic('wide', 3)
    await cluster.untilInSync()
    for (const topic of ['wide', 'narrow']) await tm.producer().send(topic, numbered(12))
    await rejectAll(tm, queue)
    expect(new Set((await recordsOf('wide')).map(({ key, partition }) => `${String(key)} ${partition}`)).size).toBe(12)
    const results = await Promise.all([letters.redrive(queue), letters.redrive(queue)])
    expect(results[0].count + results[1].count).toBe(12)
  })

  it('resolves letters in a key backlog of a FIFO target, and skips a leased one', async () => {
    const target = { ...(await create('dlq.fifo', { 'sqs.queue': 'fifo', 'retention.hold.unfinished': 'true' })), group: 'sqs.dlq.fifo' }
    const queue = await create('ordered', to(target.topic))
    await fail(queue, ...numbered(30).map(({ value }) => value))
    await tm.producer().send(target.topic, { key: 'k', value: 'own' })
    for await (const job of tm.queue(target.topic, { group: target.group }).receive({ ordering: 'key' })) {
      await fail(queue, 'later')
      expect(await letters.redrive(queue)).toMatchObject({ count: 30, skipped: { leased: 1 } })
      expect(await listed(queue)).toHaveLength(1)
      await job.ack()
      break
    }
    await tm.producer().send(target.topic, { key: 'k', value: 'end' })
    expect(await take(target, 2)).toEqual(['own', 'end'])
    expect(await tm.admin.queues.describe(target)).toMatchObject([{ ready: 0, completed: 33, compacted: 0 }])
  })

  it('does not redrive a letter that a worker deletes while the redrive is planned', async () => {
    const target = { ...(await create('raced')), group: 'dead.raced' }
    const queue = await create('racing', to('raced'))
    await fail(queue, 'x')
    const { inspect } = Originals.prototype
    vi.spyOn(Originals.prototype, 'inspect').mockImplementationOnce(async function (this: Originals, request) {
      await take(target, 1)
      return inspect.call(this, request)
    })
    expect(await letters.redrive(queue)).toMatchObject({ count: 0 })
  })

  it('completes the interrupted redrive of another source', async () => {
    await create('journal')
    const [a, b] = [await create('journal-a', to('journal')), await create('journal-b', to('journal'))]
    await Promise.all([fail(a, 'a'), fail(b, 'b')])
    vi.spyOn(Originals.prototype, 'append').mockRejectedValueOnce(new TidemarkError('INTERNAL', 'crash', { outcome: 'indeterminate' }))
    await expect(letters.redrive(a)).rejects.toThrow('crash')
    expect(await letters.drop(b)).toMatchObject({ count: 1 })
    expect([await valuesOf(tm, a.topic), await valuesOf(tm, b.topic), await listed(a)]).toEqual([['a', 'a'], ['b'], []])
  })

  it('lists and redrives the letters from before the setting changed', async () => {
    const [queue] = await Promise.all([create('moving'), create('old'), create('new')])
    for (const target of ['', 'old', 'new']) {
      await alter('moving', to(target))
      await fail(queue, `in ${target}`)
    }
    await tm.admin.alterConfigs('moving', { reset: [TARGET_KEY] })
    expect(await listed(queue)).toEqual(['in ', 'in old', 'in new'])
    expect(await letters.redrive(queue)).toMatchObject({ count: 3 })
  })

  it('keeps a job while the target is deleted, compacted, too small or full', async () => {
    await create('fragile')
    const queue = await create('patient', to('fragile'))
    await tm.admin.deleteTopic('fragile')
    await expectBlocked(queue, 'does not exist', () => create('fragile'))
    await alter('fragile', { 'cleanup.policy': 'compact' })
    await expectBlocked(queue, 'is compacted', () => alter('fragile', { 'cleanup.policy': 'delete' }))
    await alter('fragile', { 'max.message.bytes': '2KiB' })
    await expectBlocked(queue, 'max.message.bytes', () => alter('fragile', { 'max.message.bytes': '1MiB' }))
    await alter('fragile', { 'backlog.max.records': '3' })
    const failing = fail(queue, 'waiting')
    await expect.poll(() => tm.admin.queues.describe(queue), { interval: 5 }).toMatchObject([{ dead: 1 }])
    await letters.drop(queue, { max: 3 })
    await failing
    expect(await listed(queue)).toEqual(['waiting'])
  })

  it('apply creates targets before their sources, can reverse a link, and refuses a loop', async () => {
    const linked = (x: string, y: string, z: string) => ({
      topics: { x: { configs: to(x) }, y: { configs: to(y) }, z: { configs: to(z) } },
    })
    await expect(tm.admin.apply(linked('y', 'z', 'x'))).rejects.toThrow('x -> y -> z -> x')
    await expect(tm.admin.apply(linked('absent', '', ''))).rejects.toThrow('does not exist')
    for (const configuration of [linked('y', 'z', ''), linked('', 'x', 'y'), linked('y', 'z', '')]) {
      await tm.admin.apply(configuration)
      expect(await tm.admin.diff(configuration)).toMatchObject({ changes: [] })
    }
  })

  if (!isSecured) return

  it('requires permissions of the caller, who stays the owner whatever the request claims', async () => {
    const [queue] = await Promise.all([create('owned'), create('guarded')])
    const { rules, users } = cluster.admin.admin
    const { token, headers } = await cluster.createUser('ann', [
      { operation: 'alter-configs', topic: 'owned' },
      { operation: 'all', topic: 'fresh' },
      { operation: 'read', group: 'g' },
    ])
    const { admin } = await cluster.connect({ auth: { token } })
    const grant = (operation: 'read' | 'write', topic: string) =>
      rules.add([{ user: 'ann', operation, topic }]).then(() => cluster.untilInSync())
    await expect(admin.createTopic('fresh', { configs: to('guarded') })).rejects.toThrow(/write.*guarded/)
    const resources = [{ resource: { scope: 'CONFIG_SCOPE_TOPIC', name: 'owned' }, set: to('guarded') }]
    const set = async () =>
      JSON.stringify((await call(cluster, 'Cluster/AlterConfigs', { resources, owner: { owner: 'User:app' } }, headers)).body)
    expect(await set()).toMatch(/may not read/)
    await grant('read', 'owned')
    expect(await set()).toMatch(/may not write/)
    await grant('write', 'guarded')
    expect(await set()).not.toMatch(/may not/)

    await expect(admin.queues.deadLetters.list(queue)).rejects.toThrow(/read.*guarded/)
    await grant('read', 'guarded')
    await expect(admin.queues.deadLetters.drop(queue)).rejects.toThrow(/read.*dead\.guarded/)

    await alter('owned', { 'retention.ms': '8d' })
    await rules.remove([{ user: 'ann', operation: 'write' }])
    await expectBlocked(queue, 'User:ann lacks the permission write on topic guarded', () => grant('write', 'guarded'))
    expect(await setWithKafka(cluster, token, 'owned', 'forbidden')).toMatch(/may not write/)
    await alter('owned', to('guarded'))
    expect(await setWithKafka(cluster, token, 'owned', 'guarded')).toContain('"errorCode":0')
    await users.delete('ann')
    await expectBlocked(queue, 'User:ann was deleted', () => alter('owned', to('guarded')))
  })
})

it('a restored cluster keeps the owner and the former targets, and a restored topic gets the caller as its owner', async () => {
  const options = new Bucket().options()
  const lost = await SECURED_CLUSTER.deploy(options)
  const queue = { topic: 'a', group: 'g' }
  for (const name of ['a', 'y', 'z']) await lost.createTopic(name, { partitions: 1 })
  await lost.tm.admin.alterConfigs('a', { set: to('y') })
  await lost.tm.producer().send('a', { value: 'before' })
  await rejectAll(lost.tm, queue)
  await lost.tm.admin.alterConfigs('a', { set: to('z') })
  await untilArchived(lost)
  await lost.close()

  const cluster = await SECURED_CLUSTER.deploy(options)
  const { tm } = cluster
  await tm.admin.archive.restoreCluster()
  await tm.producer().send('a', { value: 'after' })
  await rejectAll(tm, queue)
  expect((await lettersOf(tm, queue)).map(({ topic }) => topic)).toEqual(['y', 'z'])

  await untilArchived(cluster)
  const { token } = await cluster.createUser('bob', [
    { operation: 'all', cluster: true },
    { operation: 'all', topic: 'a' },
    { operation: 'all', topic: 'copy' },
  ])
  await expect((await cluster.connect({ auth: { token } })).admin.archive.restoreTopic('a', { as: 'copy' })).rejects.toThrow(/write.*"z"/)
  await tm.admin.archive.restoreTopic('a', { as: 'copy' })
  await rejectAll(tm, { ...queue, topic: 'copy' })
  expect(await valuesOf(tm, 'z')).toHaveLength(3)
})
