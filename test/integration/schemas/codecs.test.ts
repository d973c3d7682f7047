/** Schema codecs in each part of the library. */
import { beforeAll, describe, expect, it } from 'vitest'
import { type Tidemark, topic } from '../../../client/index.ts'
import { avro, type SchemaOptions } from '../../../client/schemas/index.ts'
import { registryOf } from '../../../client/schemas/registry.ts'
import { avroRecord, avroWrapper, TestRegistry } from '../../support/registry.ts'
import { captureWarnings } from '../../support/warnings.ts'
import { times } from '../jobs/job-support.ts'
import { type Deployment, TOPOLOGIES } from '../topologies.ts'
import { COMPACT, framedItem, type Item, itemCodec, NOTE, valuesOf } from './codec-support.ts'

describe.each(TOPOLOGIES)('$name', ({ deploy, isSecured }) => {
  let cluster: Deployment
  let tm: Tidemark
  let registry: TestRegistry
  beforeAll(async () => {
    cluster = await deploy({ shared: true })
    tm = cluster.tm
    if (isSecured) await cluster.admin.admin.rules.add([{ user: 'app', operation: 'all', subject: '*' }])
    await cluster.untilInSync()
    registry = new TestRegistry(cluster.url(''), cluster.user?.headers)
    return () => cluster.close()
  })

  async function items(name: string, options: SchemaOptions = {}) {
    await cluster.createTopic(name, name.endsWith('table') ? COMPACT : { partitions: 1 })
    return topic(name, { key: 'string', value: itemCodec(options) })
  }

  async function importItem(id: number): Promise<void> {
    await registry.ok(`PUT /mode/imported${id}`, { mode: 'IMPORT' })
    await registry.register(`imported${id}`, { ...avroRecord('Item', { name: 'n', type: 'int', doc: `${id}` }), id, version: 1 })
  }

  it('keeps the order and contents of sends that wait for the registration', async () => {
    const Items = await items('ordered')
    const reused = { n: 0 }
    await Promise.all(times(200, (n) => tm.producer().send(Items, { value: n % 3 === 1 ? null : Object.assign(reused, { n }) })))
    expect(await valuesOf(tm, Items)).toEqual(times(200, (n) => (n % 3 === 1 ? null : { n })))
    await expect(tm.producer().send(Items, { value: {} as Item })).rejects.toMatchObject({ code: 'SERIALIZATION_FAILED' })
  })

  it('reads older and newer versions, and refuses an incompatible one', async () => {
    const Old = await items('evolved')
    const New = topic('evolved', { value: itemCodec({}, NOTE) })
    await tm.producer().send(Old, { value: { n: 1 } })
    while (!tm.producer().enqueue(New, { value: { n: 2, note: 'new' } })) await tm.producer().ready()
    await tm.producer().flush()
    expect(await valuesOf(tm, Old)).toEqual([{ n: 1 }, { n: 2 }])
    expect((await valuesOf(tm, New)).map((item) => item?.note)).toEqual(['none', 'new'])
    const Broken = topic('evolved', { value: itemCodec({}, 'extra') })
    await expect(tm.producer().send(Broken, { value: { n: 3 } })).rejects.toMatchObject({ code: 'INCOMPATIBLE_SCHEMA', outcome: 'failed' })
    await expect(valuesOf(tm, Broken)).rejects.toMatchObject({ code: 'SERIALIZATION_FAILED', offset: 0n })
  })

  it('looks up a subject with references, and does not cache a failure', async () => {
    await items('wrapped')
    await registry.register('Inner', avroRecord('Inner', 'n'))
    const { schema, references } = avroWrapper('Outer', 'Inner') as SchemaOptions & { schema: string }
    const Wrapped = topic('wrapped', { value: avro(schema, { references, subject: 'a/b', autoRegister: false }) })
    const send = () => tm.producer().send(Wrapped, { value: { inner: { n: 1 } } })
    await expect(send()).rejects.toMatchObject({ code: 'UNKNOWN_SCHEMA', message: expect.stringContaining('subject a/b') })
    await registry.register('a%2Fb', { schema, references })
    await send()
    expect(await registryOf(tm).call('DELETE', '/subjects/a%2Fb')).toEqual([1])
    expect(await valuesOf(tm, Wrapped)).toEqual([{ inner: { n: 1 } }])
  })

  it('reads GUID headers and filters by field, in consumers and tables', async () => {
    const Items = await items('filtered-table')
    await using table = await tm.table(Items, { filter: 'value.n=2|3' })
    for (const [key, n] of [
      ['a', 2],
      ['a', 1],
      ['b', 2],
    ] as const)
      await table.set(key, { n })
    const { guid } = await registry.ok('GET /subjects/filtered-table-value/versions/1')
    const headers = { __value_schema_id: Buffer.from(`01${guid.replaceAll('-', '')}`, 'hex') }
    await tm.producer().send(Items.name, { key: 'c', value: Buffer.of(6), headers })
    await table.delete('b')
    expect([...table]).toEqual([['c', { n: 3 }]])
    await table.close()
    await tm.producer().send(Items.name, { key: 'other', value: 'not framed' })
    expect(await valuesOf(tm, Items, { filter: ['value.n=1|3', 'key=a|b|c'] })).toEqual([{ n: 1 }, { n: 3 }])
    await expect(valuesOf(tm, Items, { filter: 'value.n=1' })).rejects.toThrow('it has no schema id')
  })

  it('refuses a filter on fields if a wrapping codec hides them', async () => {
    const { name, value } = await items('wrapped-table')
    const Items = topic(name, { key: 'string', value: { usesContext: true, encode: value.encode, decode: value.decode } })
    await tm.producer().send(Items, { key: 'a', value: { n: 1 } })
    const refused = { code: 'USAGE', message: expect.stringContaining('jsonText') }
    await expect(valuesOf(tm, Items, { filter: 'value.n=1', onDecodeError: 'skip' })).rejects.toMatchObject(refused)
    await expect(tm.table(Items, { filter: 'value.n=1' })).rejects.toMatchObject(refused)
    expect(await valuesOf(tm, Items, { filter: 'key=a' })).toEqual([{ n: 1 }])
  })

  it('encodes transactions, jobs and their results, and dead-letters only invalid data', async () => {
    const client = await cluster.connect()
    const Jobs = await items('jobs')
    const queue = client.queue(Jobs, { group: 'jobs', results: itemCodec({}, NOTE) })
    const id = await client.transaction(async (tx) => {
      await tx.send(Jobs, { value: { n: 1 } })
      return tx.add(queue, { n: 2 })
    })
    const invalid = await client.queue('jobs', { group: 'jobs' }).add(Buffer.from('not framed'))
    void queue.work(({ value }) => ({ n: 2 * (value?.n ?? 0), note: 'done' }), { onError: () => {} })
    expect(await queue.result(id)).toEqual({ n: 4, note: 'done' })
    await expect(queue.result(invalid)).rejects.toThrow('it has no schema id')
    expect(await registry.ok('GET /subjects?subjectPrefix=jobs')).toEqual(['jobs-result', 'jobs-result-jobs', 'jobs-value'])
  })

  it('encodes schedules, and registers nothing for a plan', async () => {
    const yearly = { to: await items('scheduled'), cron: '0 0 1 1 *', value: { n: 1 } }
    await expect(tm.admin.diff({ schedules: { yearly } })).rejects.toThrow('subject scheduled-value')
    await tm.admin.schedules.create('yearly', yearly)
    expect((await tm.admin.diff({ schedules: { yearly } })).changes).toEqual([])
  })

  it('finds framed keys, registers only their first schema, and refuses them in a table', async () => {
    await items('keyed')
    const Keyed = topic('keyed', { key: itemCodec(), value: 'string' })
    await tm.producer().send(
      Keyed,
      times(2, (n) => ({ key: { n }, value: '', delay: '1h' as const })),
    )
    expect(await tm.admin.delayed.cancel(Keyed, { key: { n: 1 } })).toMatchObject({ cancelled: 1 })
    const send = (key: ReturnType<typeof itemCodec>) => tm.producer().send(topic('keyed', { key }), { key: { n: 1 }, value: null })
    await send(itemCodec())
    await expect(send(itemCodec({}, NOTE))).rejects.toMatchObject({ code: 'INCOMPATIBLE_SCHEMA' })
    expect(await registry.ok('GET /subjects/keyed-key/versions')).toEqual([1])
    await registry.register('keyed-key', avroRecord('Item', 'n', NOTE))
    await send(itemCodec({}, NOTE))
    await expect(tm.table(Keyed)).rejects.toMatchObject({ code: 'USAGE' })
  })

  it('blocks only the partition with an unknown id, despite onDecodeError, until the schema is imported', async () => {
    const [warnings, client] = [captureWarnings(), await cluster.connect()]
    await cluster.createTopic('blocked', { partitions: 2 })
    const Items = topic('blocked', { value: itemCodec() })
    const known = await registry.register('blocked-value', avroRecord('Item', 'n'))
    await tm.producer().send(
      'blocked',
      [known, 1000, known].map((id, n) => ({ partition: 0, value: framedItem(id, n) })),
    )
    const seen: unknown[] = []
    const member = () => client.consumer(Items, { group: 'blocked', start: 'earliest', onDecodeError: 'skip' })
    const first = member()
    void first.run(({ value }) => void seen.push(value?.n))
    await expect.poll(() => warnings.join()).toMatch(/TIDEMARK_RETRYING .*blocked-0 at offset 1: schema 1000.*UNKNOWN_SCHEMA/)
    await tm.producer().send(Items, { partition: 1, value: { n: 9 } })
    await expect.poll(() => seen).toEqual([0, 9])
    await first.close()
    void member().run(({ value }) => void seen.push(value?.n))
    const reading = valuesOf(client, Items, { onDecodeError: 'skip', filter: 'value.n=1' })
    await expect(valuesOf(client, Items, { stallTimeout: '1s' })).rejects.toMatchObject({ code: 'STALLED' })
    await importItem(1000)
    expect(await reading).toEqual([{ n: 1 }])
    await expect.poll(() => seen).toEqual([0, 9, 1, 2])
  })

  it('uses no attempt of a job with an unknown id, and runs the other jobs', async () => {
    const [warnings, client] = [captureWarnings(), await cluster.connect()]
    const Jobs = await items('blocked-jobs')
    await tm.producer().send(Jobs.name, { value: framedItem(2000, 1) })
    await tm.producer().send(Jobs, { value: { n: 2 } })
    const [worked, received]: [string[], string[]] = [[], []]
    const options = { concurrency: 1, retry: { attempts: 1 } }
    void client.queue(Jobs, { group: 'work' }).work(({ value, attempt }) => void worked.push(`${value?.n}/${attempt}`), options)
    void Array.fromAsync(client.queue(Jobs, { group: 'receive' }).receive(), async (job) => {
      await job.ack()
      received.push(`${job.value?.n}/${job.attempt}`)
    })
    await expect.poll(() => [worked, received]).toEqual([['2/1'], ['2/1']])
    expect(warnings.join()).toMatch(/TIDEMARK_RETRYING queue blocked-jobs.*UNKNOWN_SCHEMA/)
    await importItem(2000)
    await expect.poll(() => [...worked, ...received]).toEqual(['2/1', '1/1', '2/1', '1/1'])
  })

  it.skipIf(isSecured)('stops a group, and uses the attempts of a job, if the handler lacks the schema of its output', async () => {
    const client = await cluster.connect()
    const [Input, Output] = [await items('input'), await items('output', { autoRegister: false })]
    const queue = client.queue(Input, { group: 'output', results: 'string' })
    const id = await queue.add({ n: 1 })
    const send = async () => {
      await client.producer().send(Output, { value: { n: 2 } })
    }
    const plain = client.consumer(Input, { group: 'plain', start: 'earliest' })
    const atomic = client.consumer(Input, { group: 'atomic', start: 'earliest', delivery: 'effectively-once' })
    const runs = [plain, atomic].map((consumer) => consumer.run(send, { onFailure: 'dead-letter' }))
    await Promise.all(runs.map((run) => expect(run).rejects.toMatchObject({ code: 'UNKNOWN_SCHEMA' })))
    const attempts: number[] = []
    const handler = ({ attempt }: { attempt: number }) =>
      send()
        .then(String)
        .finally(() => attempts.push(attempt))
    void queue.work(handler, { retry: { attempts: 2, backoff: 10 }, onError: () => {} })
    await expect(queue.result(id)).rejects.toThrow('subject output-value')
    expect(attempts).toEqual([1, 2])
  })

  it('keeps the contents of a table until an unknown id is imported', async () => {
    const Items = await items('blocked-table')
    await using table = await tm.table(Items)
    await table.set('a', { n: 1 })
    const failed = new Promise((resolve) => table.on('error', resolve))
    await tm.producer().send(Items.name, { key: 'a', value: framedItem(3000, 2) })
    expect(await failed).toMatchObject({ code: 'UNKNOWN_SCHEMA' })
    expect([table.isCurrent, table.get('a')]).toEqual([false, { n: 1 }])
    await expect(tm.table(Items)).rejects.toMatchObject({ code: 'UNKNOWN_SCHEMA' })
    await importItem(3000)
    await expect.poll(() => table.get('a')).toEqual({ n: 2 })
  })

  it.runIf(isSecured)('limits a principal that may only write to the first schema of a key', async () => {
    await items('blind')
    const { token } = await cluster.createUser('blind', [
      { operation: 'write', topic: 'blind' },
      { operation: 'write', subject: 'blind-key' },
    ])
    const producer = (await cluster.connect({ auth: { token } })).producer()
    const send = (key: ReturnType<typeof itemCodec>) => producer.send(topic('blind', { key }), { key: { n: 1 }, value: null })
    for (const key of [itemCodec(), itemCodec()]) await send(key)
    await expect(send(itemCodec({}, NOTE))).rejects.toMatchObject({ code: 'INCOMPATIBLE_SCHEMA' })
  })

  it.runIf(isSecured)('waits for the permissions on subjects', async () => {
    const warnings = captureWarnings()
    const Items = await items('guarded')
    const options = { group: 'guarded', results: itemCodec() }
    const id = await tm.queue(Items, options).add({ n: 1 })
    const { token } = await cluster.createUser('limited', [
      { operation: 'all', topic: '*' },
      { operation: 'all', group: '*' },
    ])
    const client = await cluster.connect({ auth: { token } })
    await expect(client.producer().send(Items, { value: { n: 2 } })).rejects.toMatchObject({ code: 'SUBJECT_AUTHORIZATION_FAILED' })
    const reading = valuesOf(client, Items, { onDecodeError: 'skip' })
    void client.queue(Items, options).work(({ attempt }) => ({ n: attempt }))
    for (const problem of ['cannot decode', 'cannot start'])
      await expect.poll(() => warnings.find((warning) => warning.includes(problem))).toContain('SUBJECT_AUTHORIZATION_FAILED')
    await cluster.admin.admin.rules.add([{ user: 'limited', operation: 'all', subject: '*' }])
    expect(await reading).toEqual([{ n: 1 }])
    expect(await tm.queue(Items, options).result(id)).toEqual({ n: 1 })
  })
})
