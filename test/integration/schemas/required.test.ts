/** `schema.required` applies to every way of writing. */
import { describe, expect, it, vi } from 'vitest'
import { sqsOf } from '../sqs/sqs-support.ts'
import { eventually, shareCluster, TOPOLOGIES } from '../topologies.ts'
import { framed, fromAllNodes, INVALID, kafkaProducer, post, registryIn, strictTopic, UNKNOWN_ID } from './required-support.ts'

const refused = (text: string) => ({ ...INVALID, message: expect.stringContaining(text) })

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  const cluster = shareCluster(deploy)
  const strict = (name: string, required = 'value') => strictTopic(cluster(), name, { required })

  it.for([{}, { delay: '1h' }])("accepts only the subject's ids and GUIDs, and null (%j)", async (options) => {
    const { name, id, register } = await strict('delay' in options ? 'later' : 'now', 'both')
    const keyId = await register('key', 'key')
    const guidOf = async (of: number) =>
      Buffer.from(`01${(await registryIn(cluster()).ok(`GET /schemas/ids/${of}`)).guid.replaceAll('-', '')}`, 'hex')
    const inHeader = (...values: Buffer[]) => values.map((value): [string, Buffer] => ['__value_schema_id', value])
    const producer = cluster().tm.producer()
    for (const record of [
      { key: framed(keyId), value: framed(id) },
      { key: 'k', value: null, headers: { __key_schema_id: framed(keyId) } },
      { value: '', headers: inHeader(framed(keyId), framed(id)) },
      { value: 'v', headers: inHeader(await guidOf(id)) },
    ])
      await producer.send(name, { ...record, ...options })
    for (const [record, reason] of [
      [{ value: '{"a":1}' }, `subject ${name}-value, but the value has no schema id`],
      [{ value: '' }, 'no schema id'],
      [{ value: await guidOf(id) }, 'no schema id'],
      [{ value: framed(keyId) }, `the value has schema id ${keyId}`],
      [{ key: framed(id), value: null }, `the key has schema id ${id}`],
      [{ value: framed(id), headers: inHeader(await guidOf(keyId)) }, 'schema GUID'],
      [{ value: framed(id), headers: inHeader(Buffer.from('1')) }, 'no schema id'],
    ] as const)
      await expect(producer.send(name, { ...record, ...options })).rejects.toMatchObject(refused(reason))
    expect(await fromAllNodes(cluster(), '/metrics')).toMatch(/^tidemark_schema_refused_total [1-9]/m)
  })

  it('accepts a version as soon as it is registered, and refuses a deleted one', async () => {
    const { name, id, register } = await strict('evolving')
    const producer = cluster().tm.producer()
    const next = { value: framed(await register('second', 'other')) }
    await expect(producer.send(name, next)).rejects.toMatchObject(INVALID)
    await register('second')
    await registryIn(cluster()).ok(`DELETE /subjects/${name}-value/versions/1`)
    await producer.send(name, next)
    await expect(producer.send(name, { value: framed(id) })).rejects.toMatchObject(INVALID)
  })

  it.for(['none', 'zstd'] as const)('writes the valid records of pipelined batches once and in order (%s)', async (compression) => {
    const { name, valid, values } = await strict(`mixed_${compression}`)
    const onFailure = vi.fn()
    const producer = cluster().tm.producer({ compression, batchBytes: 4096, onFailure })
    await producer.send(name, valid('first'))
    const texts = Array.from({ length: 300 }, (_, at) => `${at}`.padEnd(100))
    const isValid = (_: string, at: number): boolean => at % 100 < 50 || at % 100 > 52
    const results = await Promise.allSettled(
      texts.map((text, at) => producer.send(name, isValid(text, at) ? valid(text) : { value: framed(UNKNOWN_ID + at) })),
    )
    expect(results).toMatchObject(texts.map((text, at) => (isValid(text, at) ? { status: 'fulfilled' } : { reason: INVALID })))
    await expect(producer.send(name, [valid('a'), { value: 'b' }])).rejects.toMatchObject(refused('record 1 of the send'))
    for (const record of [{ value: Buffer.from('bad') }, valid('last')]) producer.enqueue(name, record)
    await producer.flush().catch(() => {})
    expect(onFailure).toHaveBeenCalledOnce()
    expect(await values()).toEqual(['first', ...texts.filter(isValid), 'last'])
  })

  it('fails a whole transaction or a job, but not those that share its batch', async () => {
    const [{ name, valid, values }, other] = [await strict('atomic'), await strict('beside')]
    const { tm } = cluster()
    const commit = (...records: { value: Buffer }[]) => tm.transaction((tx) => tx.send(name, records))
    const bad = { value: framed(UNKNOWN_ID) }
    await commit(valid('a'))
    expect(await Promise.allSettled([commit(valid('x'), bad), commit(valid('b'))])).toMatchObject([
      { reason: INVALID },
      { status: 'fulfilled' },
    ])
    const wide = tm.transaction((tx) => Promise.all([tx.send(other.name, other.valid('x')), tx.send(name, [valid('x'), bad])]))
    await expect(wide).rejects.toMatchObject(INVALID)
    const queue = tm.queue(name, { group: 'g' })
    expect(await Promise.allSettled([queue.add('x'), queue.add(valid('c').value)])).toMatchObject([
      { reason: INVALID },
      { status: 'fulfilled' },
    ])
    expect([await values(), await other.values()]).toEqual([['a', 'b', 'c'], []])
  })

  it('returns record errors to Kafka clients, and acknowledges the retry of a stored batch', async () => {
    const { name, id, set, values } = await strict('kafka', 'none')
    const send = await kafkaProducer(cluster(), name)
    await send([[Buffer.from('old')]], 0)
    await set({ 'schema.required': 'value' })
    expect(await send([[Buffer.from('old')]], 0)).toMatchObject([{ errorCode: 0, baseOffset: 0 }])
    const recordErrors = [{ batchIndex: 1, batchIndexErrorMessage: expect.stringContaining(`${UNKNOWN_ID}`) }, { batchIndex: 2 }]
    expect(await send([[framed(id), framed(UNKNOWN_ID), Buffer.from('x')]], 1)).toMatchObject([{ errorCode: 87, recordErrors }])
    expect(await values()).toEqual(['old'])
  })

  it('names the record of an HTTP request', async () => {
    const { name, id, values } = await strict('http')
    const records = [id, UNKNOWN_ID, id].map((one) => ({ valueBase64: framed(one, 'v').toString('base64') }))
    const error = { status: 400, code: 'INVALID_RECORD' }
    for (const [path, body] of [
      [`/topics/${name}/records`, { records }],
      [`/queues/${name}/add`, { group: 'g', jobs: records }],
      ['/transactions', { records: records.map((record) => ({ ...record, topic: name })) }],
    ] as const)
      expect(await post(cluster(), path, body), path).toMatchObject({ ...error, index: 1 })
    const lines = records.map((record) => `${JSON.stringify(record)}\n`).join('')
    expect(await post(cluster(), `/topics/${name}/records`, lines)).toMatchObject({ ...error, line: 2 })
    expect(await values()).toEqual(['v'])
  })

  it('fails only the invalid messages of an SQS batch', async () => {
    const { name, id, set, values } = await strict('sqs')
    await set({ 'sqs.queue': 'standard', 'retention.hold.unfinished': 'true' })
    const sqs = await sqsOf(cluster())
    await cluster().untilInSync()
    const { QueueUrl } = await sqs.getQueueUrl({ QueueName: name })
    const MessageAttributes = { __value_schema_id: { DataType: 'Binary', BinaryValue: framed(id) } }
    const Entries = [
      { Id: 'a', MessageBody: 'a' },
      { Id: 'b', MessageBody: 'b', MessageAttributes },
    ]
    expect(await sqs.sendMessageBatch({ QueueUrl, Entries })).toMatchObject({
      Failed: [{ Id: 'a', SenderFault: true }],
      Successful: [{ Id: 'b' }],
    })
    expect(await values()).toEqual(['b'])
  })

  it('refuses a new schedule, and keeps the run of an older one as a blocked delayed record', async () => {
    const { name, valid, set, values } = await strict('scheduled', 'none')
    const { tm } = cluster()
    const definition = { cron: '0 0 29 2 *', to: name, value: 'run' }
    await tm.admin.schedules.create('old', definition)
    await set({ 'schema.required': 'value' })
    await expect(tm.admin.schedules.create('new', definition)).rejects.toMatchObject({ code: 'INVALID_RECORD' })
    await tm.admin.schedules.runNow('old')
    await tm.producer().send(name, { ...valid('due'), delay: 10 })
    await eventually(async () => expect(await values()).toEqual(['due']))
    await eventually(async () => expect(await fromAllNodes(cluster(), '/metrics')).toMatch(/^tidemark_delayed_blocked.* 1$/m))
  })

  it('stops a route at the record until its schema is registered for the target', async () => {
    const [source, target] = [await strict('source', 'none'), await strict('target')]
    const { tm } = cluster()
    await tm.producer().send(source.name, [target.valid('a'), { value: framed(await target.register('second', 'other'), 'b') }])
    await tm.admin.routes.create('copy', { from: source.name, to: target.name, start: 'earliest' })
    await eventually(async () => expect(await target.values()).toEqual(['a']))
    await eventually(async () => expect(await fromAllNodes(cluster(), '/healthz')).toContain('offset 1 of source-0: topic target requires'))
    await target.register('second')
    await eventually(async () => expect(await target.values()).toEqual(['a', 'b']))
  })

  it.for(['delete', 'compact'])('dead-letters an older record, and keeps it in a redrive (%s)', async (policy) => {
    const { name, valid, set, values } = await strict(`dead_${policy}`, 'none')
    const { tm } = cluster()
    await tm.producer().send(name, [
      { key: 'a', value: 'old' },
      { key: 'b', ...valid('new') },
    ])
    await set({ 'schema.required': 'value', 'cleanup.policy': policy })
    for await (const job of tm.queue(name, { group: 'g', start: 'earliest' }).receive({ max: 1 })) {
      await job.reject()
      if (job.offset === 1n) break
    }
    const letters = () => Array.fromAsync(tm.consumer(`${name}.g.dead`, { start: 'earliest', end: 'now' }))
    await eventually(async () => expect(await letters()).toHaveLength(2))
    const redrive = () => tm.admin.queues.deadLetters.redrive({ topic: name, group: 'g' })
    expect(await redrive()).toMatchObject({ count: 1, skipped: { 'no-schema': 1 } })
    await set({ 'schema.required': 'none' })
    await redrive()
    expect((await values()).slice(-2)).toEqual(['new', 'old'])
  })
})
