/** Administering queues, using them through other protocols, and the requests that are refused. */
import { Kafka, logLevel, Partitioners } from 'kafkajs'
import { describe, expect, it } from 'vitest'
import { topic } from '../../../client/index.ts'
import { bodiesOf, errorOf, FIFO, redriveTo, sqsAt, TestQueue } from '../../support/sqs.ts'
import { ADMIN } from '../auth/auth-support.ts'
import { clusterOf, type TestNode } from '../cluster-support.ts'
import { failureOf, queueSettings, times } from '../jobs/job-support.ts'
import { TOPOLOGIES } from '../topologies.ts'
import { shareSqs, sqsOf } from './sqs-support.ts'

const NO_QUEUE = /^AWS.SimpleQueueService.NonExistentQueue/
const MARKED = { 'sqs.queue': 'standard' }

describe.each(TOPOLOGIES)('$name', ({ deploy, isSecured }) => {
  const shared = shareSqs(deploy, { onDisk: true, settings: { ...queueSettings({}), retentionCheckMs: 500 } })
  const { create } = shared

  it('serves many callers that create and use one queue through all nodes of a new cluster', async () => {
    const clients = await Promise.all(shared.cluster.nodes.map((node) => sqsOf(shared.cluster, 'app', node)))
    const use = async (at: number) => {
      const [creator, other] = [0, 1].map((step) => clients[(at + step) % clients.length] ?? shared.sqs)
      const created = await TestQueue.create(creator ?? shared.sqs, 'crowd', { VisibilityTimeout: '600' })
      const queue = new TestQueue(other ?? shared.sqs, created.at.QueueUrl)
      await queue.send(`${at}`)
      const message = await queue.next()
      await created.delete(message)
      return message
    }
    expect(new Set(bodiesOf(await Promise.all(times(40, use))))).toEqual(new Set(times(40, String)))
    expect(await new TestQueue(shared.sqs, 'crowd').counts()).toEqual([0, 0, 0])
  })

  it('stores attributes, and creates a queue again only with the same ones', async () => {
    await create('target')
    const queue = await create('attributes')
    expect(queue.at.QueueUrl).toBe(shared.cluster.url('/000000000000/attributes'))
    expect(await queue.attributes()).toMatchObject({
      VisibilityTimeout: '30',
      MessageRetentionPeriod: '345600',
      CreatedTimestamp: expect.stringMatching(/^\d{10}$/),
    })
    const changed = {
      VisibilityTimeout: '61',
      DelaySeconds: '2',
      MaximumMessageSize: '1025',
      MessageRetentionPeriod: '86401',
      ReceiveMessageWaitTimeSeconds: '3',
      ...redriveTo('target', 7),
    }
    await queue.set(changed)
    expect(await queue.attributes()).toMatchObject(changed)
    await Promise.all([create('attributes'), create('attributes', changed)])
    expect(await errorOf(create('attributes', { DelaySeconds: '3' }))).toMatch(/^QueueAlreadyExists.*DelaySeconds/)
    await queue.set({ RedrivePolicy: '', Policy: '' })
    expect(await queue.attributes()).not.toHaveProperty('RedrivePolicy')
  })

  it.each<[string, Record<string, string>, RegExp]>([
    ['a/b', {}, /^InvalidParameterValue: QueueName/],
    ['no.fifo', {}, /FifoQueue=true/],
    ['__queue_state', {}, /^QueueAlreadyExists.*internal/],
    ['no', { Colour: 'red' }, /^InvalidAttributeName/],
    ['no', { ContentBasedDeduplication: 'true' }, /^InvalidAttributeName.*FIFO/],
    ['no', { VisibilityTimeout: '43201' }, /^InvalidAttributeValue.*43200/],
    ['no', { Policy: '{}' }, /^InvalidAttributeValue.*tidemark acl/],
    ['no', { SqsManagedSseEnabled: 'true' }, /^InvalidAttributeValue.*encrypt/],
    ['no', { RedrivePolicy: '{}' }, /^InvalidParameterValue.*deadLetterTargetArn/],
    ['no', redriveTo('absent'), /^InvalidParameterValue.*does not exist/],
    ['no.fifo', { ...FIFO, DelaySeconds: '1' }, /^InvalidAttributeValue.*standard queue/],
  ])('does not create %s with %j', async (QueueName, attributes, expected) => {
    expect(await errorOf(create(QueueName, attributes))).toMatch(expected)
    expect(await errorOf(shared.sqs.getQueueUrl({ QueueName }))).not.toBe('ok')
  })

  it('keeps concurrent changes of tags, up to 50 of the largest size', async () => {
    const { sqs } = shared
    const { QueueUrl } = await sqs.createQueue({ QueueName: 'tags', tags: { old: '' } })
    await Promise.all([
      sqs.untagQueue({ QueueUrl, TagKeys: ['old'] }),
      ...times(3, (at) => sqs.tagQueue({ QueueUrl, Tags: { [at]: 'é' } })),
    ])
    const Tags = Object.fromEntries(times(47, (at) => [`${at}`.padEnd(128, 'k'), 'v'.repeat(256)]))
    await sqs.tagQueue({ QueueUrl, Tags })
    expect(await errorOf(sqs.tagQueue({ QueueUrl, Tags: { more: '' } }))).toMatch(/51 tags/)
    const wide = Object.fromEntries(Object.keys(Tags).map((key) => [key, '€'.repeat(256)]))
    expect(await errorOf(sqs.tagQueue({ QueueUrl, Tags: wide }))).toMatch(/the size of sqs.tags/)
    expect((await sqs.listQueueTags({ QueueUrl })).Tags).toEqual({ 0: 'é', 1: 'é', 2: 'é', ...Tags })
  })

  it('lists queues in pages, and leaves other topics alone', async () => {
    const { sqs, cluster } = shared
    await cluster.createTopic('list_fifo', { partitions: 1 })
    const urls = (await Promise.all(times(3, (at) => create(`list${at}`)))).map(({ at }) => at.QueueUrl)
    const first = await sqs.listQueues({ QueueNamePrefix: 'list', MaxResults: 2 })
    const second = await sqs.listQueues({ QueueNamePrefix: 'list', MaxResults: 2, NextToken: first.NextToken })
    expect([first.QueueUrls, second.QueueUrls, second.NextToken]).toEqual([urls.slice(0, 2), urls.slice(2), undefined])
    expect(await errorOf(sqs.deleteQueue({ QueueUrl: 'list_fifo' }))).toMatch(NO_QUEUE)
    expect(await errorOf(create('list_fifo'))).toMatch(/^QueueAlreadyExists.*sqs.queue/)
    expect(await errorOf(create('list.fifo', FIFO))).toMatch(/^QueueAlreadyExists/)
  })

  it('ends the long polls of a deleted queue, and refuses its receipts in a new one', async () => {
    const queue = await create('reused')
    await queue.send('old')
    const old = await queue.next()
    const [polled] = await Promise.all([errorOf(queue.next()), queue.sqs.deleteQueue(queue.at)])
    expect(polled).toMatch(NO_QUEUE)
    expect(await errorOf(queue.send('lost'))).toMatch(NO_QUEUE)
    await (await create('reused')).send('new')
    expect(await queue.next()).toMatchObject({ Body: 'new' })
    expect(await errorOf(queue.delete(old))).toMatch(/^ReceiptHandleIsInvalid/)
  })

  it('leaves no topic of a deleted FIFO queue', async () => {
    const queue = await create('temporary.fifo', FIFO)
    const topics = async () => (await shared.cluster.tm.admin.listTopics()).filter(({ name }) => name.startsWith('temporary'))
    await queue.send('a', { MessageGroupId: 'a' })
    await queue.delete(await queue.next())
    await expect.poll(topics).toHaveLength(2)
    await queue.sqs.deleteQueue(queue.at)
    expect(await topics()).toEqual([])
  })

  it('delivers any record of a Kafka producer from a topic that an operator has marked', async () => {
    const { cluster, sqs } = shared
    await cluster.createTopic('app.events', { partitions: 1 })
    const security = isSecured && { ssl: true, sasl: { mechanism: 'plain', username: ADMIN.user, password: ADMIN.password } as const }
    const kafka = new Kafka({ brokers: [cluster.entry.address], logLevel: logLevel.NOTHING, ...security })
    const producer = kafka.producer({ createPartitioner: Partitioners.DefaultPartitioner })
    await producer.connect()
    const headers = { text: 'a', bytes: Buffer.of(255), 'tidemark-sqs-id': 'x', 'tidemark-sqs-types': 'text=Nonsense' }
    await producer.send({ topic: 'app.events', messages: [{ key: 'k', value: 'a', headers }, { value: Buffer.of(0, 1) }, { value: null }] })
    await producer.disconnect()
    await cluster.tm.admin.alterConfigs('app.events', { set: MARKED })
    const queue = new TestQueue(sqs, 'app.events')
    expect(await queue.counts()).toEqual([3, 0, 0])
    const messages = await queue.receive({ VisibilityTimeout: 0 })
    expect(messages).toMatchObject([
      {
        Body: 'a',
        MessageId: expect.stringMatching(/^.{36}$/),
        MessageAttributes: { text: { DataType: 'String' }, bytes: { DataType: 'Binary' } },
      },
      { Body: 'AAE=', MessageAttributes: { 'tidemark.encoding': { StringValue: 'base64' } } },
      { Body: '' },
    ])
    expect(await queue.receive({ WaitTimeSeconds: 20 })).toMatchObject(messages.map(({ MessageId }) => ({ MessageId })))
  })

  it.each([
    ['compacted', { ...MARKED, 'cleanup.policy': 'compact' }, /^INVALID_CONFIG.*cannot be compacted/],
    ['partitioned', { ...MARKED, 'sqs.queue': 'fifo' }, /^INVALID_PARTITIONS.*only one partition/],
  ])('does not serve a %s topic, which would lose or reorder messages', async (name, configs, expected) => {
    const { admin } = shared.cluster.tm
    expect(await failureOf(admin.createTopic(name, { partitions: 2, configs }))).toMatch(expected)
    await admin.createTopic(name, { partitions: 2 })
    expect(await failureOf(admin.alterConfigs(name, { set: configs }))).toMatch(expected)
  })

  it('holds retention for a marked topic before its first receive, although another group has finished', async () => {
    const { tm } = shared.cluster
    const short = { 'retention.ms': '0', 'segment.ms': '100' }
    const finishOne = async (name: string): Promise<void> => {
      await tm.producer().send(name, { value: 'a' })
      await tm.admin.queues.purge({ topic: name, group: 'other' })
    }
    await tm.admin.createTopic('held', { partitions: 1, configs: { ...short, ...MARKED } })
    await tm.admin.createTopic('control', { partitions: 1, configs: short })
    await finishOne('held')
    // Each deletion in the other topic shows that retention has run.
    for (const earliest of [1n, 2n, 3n]) {
      await finishOne('control')
      await expect.poll(() => tm.admin.offsets('control')).toMatchObject([{ earliest }])
    }
    expect(bodiesOf(await new TestQueue(shared.sqs, 'held').receive())).toEqual(['a'])
  })

  it('keeps the delayed messages of a marked topic before its first receive, when another group is purged', async () => {
    const { admin } = shared.cluster.tm
    await admin.createTopic('unread', { partitions: 1, configs: MARKED })
    await new TestQueue(shared.sqs, 'unread').send('a', { DelaySeconds: 900 })
    expect(await admin.queues.purgeCompletely({ topic: 'unread', group: 'other' })).toMatchObject({ delayedCancelled: 0, delayedKept: 1 })
  })

  it('counts the backlog of a marked topic before its first receive', async () => {
    const { cluster } = shared
    await cluster.tm.admin.createTopic('limited', { partitions: 1, configs: { ...MARKED, 'backlog.max.records': '10' } })
    await new TestQueue(shared.sqs, 'limited').send('a')
    await cluster.tm.admin.queues.purge({ topic: 'limited', group: 'other' })
    const request = { method: 'POST', headers: { 'content-type': 'application/json' }, body: '{"topic":"limited"}' }
    const backlog = async () => (await cluster.fetch('/tidemark.v1.Backlogs/DescribeBacklog', request)).text()
    await expect.poll(backlog).toContain('other')
    expect(await backlog()).toContain('"group":"sqs.limited","records":"1"')
  })

  it('shares the messages with native workers', async () => {
    const queue = await create('mixed')
    await queue.sendAll(['for SQS', 'for the worker'])
    await queue.delete(await queue.next())
    for await (const job of shared.cluster.tm.queue(topic('mixed', { value: 'string' }), { group: 'sqs.mixed' }).receive()) {
      expect(job.value).toBe('for the worker')
      await job.ack()
      break
    }
    expect(await shared.cluster.tm.admin.queues.describe({ topic: 'mixed' })).toMatchObject([{ group: 'sqs.mixed', completed: 2 }])
  })

  it('receives from added partitions, which a FIFO queue refuses', async () => {
    const { tm } = shared.cluster
    const [queue] = await Promise.all([create('grown'), create('grown.fifo', FIFO)])
    const polled = queue.next()
    await tm.admin.growTopic('grown', 3)
    await tm.producer().send('grown', { partition: 2, value: 'a' })
    await queue.delete(await polled)
    expect(await queue.counts()).toEqual([0, 0, 0])
    expect(await failureOf(tm.admin.growTopic('grown.fifo', 2))).toMatch(/^INVALID_PARTITIONS.*FIFO/)
  })

  it('continues after records are deleted, and drops messages after the retention period', async () => {
    const { admin } = shared.cluster.tm
    const queue = await create('removed', { VisibilityTimeout: '0' })
    await queue.sendAll(['a', 'b', 'c'])
    const first = await queue.next()
    await admin.deleteRecords('removed', 0, 2)
    expect(await queue.next()).toMatchObject({ Body: 'c' })
    await queue.delete(first)
    await admin.alterConfigs('removed', { set: { 'jobs.retention.ms': '1s' } })
    await expect.poll(() => queue.counts()).toEqual([0, 0, 0])
  })

  it('throttles sends at a backlog limit, and fails the whole batch', async () => {
    const queue = await create('bounded')
    await shared.cluster.tm.admin.alterConfigs('bounded', { set: { 'backlog.max.records': '2' } })
    await expect.poll(() => errorOf(queue.send('a'))).toMatch(/^RequestThrottled.*backlog/)
    expect(await errorOf(queue.sendAll(['a', 'b']))).toMatch(/^RequestThrottled/)
  })

  it.each([
    ['AmazonSQS.AddPermission', '{}', /^AWS.SimpleQueueService.UnsupportedOperation;Sender.*tidemark acl/],
    ['AmazonSQS.StartMessageMoveTask', '{}', /^MissingParameter.*SourceArn/],
    ['AmazonSQS.constructor', '{}', /^InvalidAction/],
    ['AmazonSQS.ListQueues', '{', /^MalformedInput.*invalid JSON/],
    ['AmazonSQS.ListQueues', '{"QueueNamePrefix":1}', /^MalformedInput.*expected a string/],
    [undefined, 'Action=ListQueues', /<ErrorResponse>.*JSON protocol.*1\.34\.90/],
  ])('refuses %s with %s', async (target, body, expected) => {
    const headers = target ? { 'x-amz-target': target } : { 'content-type': 'application/x-www-form-urlencoded' }
    const response = await shared.cluster.fetch('/', { method: 'POST', body, headers: headers as never })
    expect(response.status).toBe(400)
    expect(`${response.headers.get('x-amzn-query-error')} ${await response.text()}`).toMatch(expected)
  })
})

it('a node that is still starting responds with an error that SDKs retry', async () => {
  const [first, ...others] = (await clusterOf(3)) as [TestNode, ...TestNode[]]
  const started = first.start()
  const lookUp = () => errorOf(sqsAt(`http://${first.address}`).getQueueUrl({ QueueName: 'orders' }))
  await expect.poll(lookUp).toMatch(/^ServiceUnavailable/)
  await Promise.all([started, ...others.map((node) => node.start())])
  expect(await lookUp()).toMatch(NO_QUEUE)
})
