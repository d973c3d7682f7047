/** Mistakes in arguments fail before anything is written or consumed. */
import { beforeAll, beforeEach, describe, expect, it } from 'vitest'
import {
  json,
  type OutgoingRecord,
  type StandardSchema,
  type Tidemark,
  TidemarkError,
  type TopicRef,
  topic,
} from '../../../client/index.ts'
import { type Deployment, TOPOLOGIES } from '../topologies.ts'
import { callsOf, openHandles } from './calls.ts'

const USAGE = { code: 'USAGE' }
const UNSERIALIZABLE = { code: 'SERIALIZATION_FAILED' }

function dateSchema(isAsync: boolean, isCoerced = false): StandardSchema<unknown> {
  const check = (value: unknown) => {
    const { at } = value as { at: unknown }
    return at === null || at instanceof Date || isCoerced ? { value } : { issues: [{ message: 'expected a date', path: ['at'] }] }
  }
  return { '~standard': { version: 1, vendor: 'test', validate: (value) => (isAsync ? Promise.resolve(check(value)) : check(value)) } }
}

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  let cluster: Deployment
  let tm: Tidemark
  let name: string
  let testCount = 0

  beforeAll(async () => {
    cluster = await deploy({ shared: true })
    await cluster.createTopic('flags', { partitions: 1, configs: { 'cleanup.policy': 'compact' } })
    return () => cluster.close()
  })

  beforeEach(async () => {
    name = `t${cluster.nodes.length}-${++testCount}`
    await cluster.createTopic(name, { partitions: 1 })
    tm = await cluster.connect()
    await tm.producer().ready({ topic: name })
  })

  it('refuses a number, a boolean or a signal in place of options, and names a string in place of a number', async () => {
    const queue = tm.queue(name, { group: name })
    await expect(tm.admin.createTopic(`${name}-other`, 3 as never)).rejects.toThrow('are a number, expected an object')
    await expect(queue.work(() => {}, { retry: false as never })).rejects.toThrow('the options of retry are a boolean')
    await expect(tm.admin.deleteTopic(name, AbortSignal.abort() as never)).rejects.toMatchObject(USAGE)
    await expect(queue.work(() => {}, { concurrency: '4' as never })).rejects.toThrow('concurrency is the string "4"')
  })

  type Send = (...args: [topic: string | TopicRef<unknown, unknown>, record: OutgoingRecord<unknown, unknown>]) => Promise<unknown>
  const SENDS: Record<string, Send> = {
    send: (...args) => tm.producer().send(...args),
    'send of an array': (to, record, ...rest) => tm.producer().send(to, [record], ...rest),
    enqueue: async (...args) => tm.producer().enqueue(...args) && tm.producer().flush(),
    'tx.send': (...args) => tm.transaction((tx) => tx.send(...args)),
  }

  const written = () => Array.fromAsync(tm.consumer(name, { start: 'earliest', end: 'now' }))

  it.for(Object.keys(SENDS))('%s rejects what cannot work or would have no effect', async (path) => {
    const send = SENDS[path] as (...args: unknown[]) => Promise<unknown>
    await expect(send({ topic: name, messages: [{ value: 'x' }] })).rejects.toMatchObject(USAGE)
    for (const record of [undefined, null, 'x', { value: 'x', headers: null }, { value: 'x', headers: [{ key: 'a', value: 'b' }] }])
      await expect(send(name, record)).rejects.toMatchObject(USAGE)
    await expect(send(name, { value: { id: 1 } })).rejects.toThrow('use a codec such as json()')
    await expect(send(topic(name, { value: json(dateSchema(false)) }), { value: { at: new Date() } })).rejects.toThrow('conversion to JSON')
    await expect(send(name, { value: 'x' }, { delay: '1h' })).rejects.toThrow('has no option "delay"; set `delay` in the record')
    await expect(send(name, { value: 'x', delayMs: 1000 })).rejects.toThrow('unknown field "delayMs"; set `delay`')
    await expect(send(name, { value: 'x', haeders: {} })).rejects.toThrow('set `headers`')
    await expect(send(name, { value: 'x', priority: 1 })).rejects.toThrow('records have no job options')
    await expect(send(name, { value: 'x', headers: 'a=b' })).rejects.toMatchObject(USAGE)
    await expect(send(topic(name, { value: json() }), { value: Promise.resolve(1) })).rejects.toThrow('an instance of Promise')
    expect(await written()).toEqual([])

    await send(name, { value: 'x' })
    const [message] = await written()
    const unrelated = { value: 'x', id: 1, createdAt: 0, day: 1, keyword: '', deliveredAt: 0, delayMs: undefined }
    for (const record of [message, { ...message, attempts: 1 }, JSON.parse(JSON.stringify(message)), unrelated]) await send(name, record)
    expect(await written()).toHaveLength(5)
  })

  it.for([false, true])('other writes reject a value that cannot be read back (asynchronous schema: %s)', async (isAsync) => {
    const codec = json(dateSchema(isAsync))
    const [to, value] = [topic(name, { value: codec }), { at: new Date() }]
    const failed = { code: 'SERIALIZATION_FAILED', outcome: 'failed' }
    await expect(tm.producer().send(to, { value, delay: '1h' })).rejects.toMatchObject(failed)
    await expect(tm.admin.schedules.create(name, { to, value, cron: '@daily' })).rejects.toMatchObject(failed)
    const custom = { encode: (one: unknown) => Buffer.from(JSON.stringify(one)), decode: (bytes: Buffer) => codec.decode(bytes) }
    for (const tableCodec of [codec, custom]) {
      await using table = await tm.table(topic('flags', { key: 'string', value: tableCodec }))
      await table.set(name, { at: null })
      await expect(table.set(name, value)).rejects.toMatchObject(failed)
      expect(table.get(name)).toEqual({ at: null })
    }
    await tm.producer().send(topic(name, { value: json(dateSchema(isAsync, true)) }), { value })
    for await (const job of tm.queue(name, { group: name, results: codec }).receive()) {
      await expect(job.ack(value)).rejects.toMatchObject(failed)
      await job.ack({ at: null })
      break
    }
  })

  it('consumers reject a wrong handler, position or codec before they join a group', async () => {
    const handler = { eachMessage() {} } as never
    const member = tm.consumer(name, { group: name, start: 'earliest' })
    await tm.producer().send(name, { value: 'x' })
    await expect(tm.consumer(name, { start: 'earliest' }).run(handler)).rejects.toMatchObject(USAGE)
    await expect(member.run(handler, { onFailure: 'dead-letter' })).rejects.toThrow('an object { eachMessage }, expected a function')
    await expect(member.run(() => {}, { signal: new AbortController() as never })).rejects.toThrow('expected an AbortSignal')
    await expect(tm.admin.groups.describe(name)).rejects.toMatchObject({ code: 'GROUP_ID_NOT_FOUND' })
    for (const options of [{ start: new Date() }, { start: { offset: 1 } }, { start: 'earliest', end: 'latest' }])
      expect(() => tm.consumer(name, options as never)).toThrow(expect.objectContaining(USAGE))
    for (const value of ['json', json, dateSchema(false)]) expect(() => topic(name, { value: value as never })).toThrow('the value codec')
    expect(() => member.on('crash' as never, () => {})).toThrow('the event is "crash"')
    await expect(member.run(() => {}, { ordering: 'none' as never })).rejects.toThrow('ordering is "none"')
    await member.run(() => void member.close())
  })

  it('jobs refuse an unknown retry option, and accept an error as the reason', async () => {
    const queue = tm.queue(name, { group: name, results: json() })
    const receipt = await tm.producer().send(name, { value: 'x' })
    for await (const job of queue.receive({ lease: '1h' })) {
      await expect(job.retry({ delay: '1h' } as never)).rejects.toThrow('job.retry has no option "delay"')
      await job.reject(new Error('invalid') as never)
      break
    }
    await expect(queue.result(receipt)).rejects.toThrow('invalid')
  })

  it('every write of JSON refuses a nested Map, Set or promise, and keeps a 64-bit integer', async () => {
    const [codec, id] = [json(), 2n ** 63n - 1n]
    const to = topic(name, { key: codec, value: codec })
    for (const record of [{ key: [new Set([1])], value: 1 }, { value: { map: new Map([[1, 2]]) } }])
      await expect(tm.producer().send(to, record)).rejects.toMatchObject(UNSERIALIZABLE)
    const receipt = await tm.producer().send(to, { value: { id } })
    expect(receipt.offset).toBe(0n)
    const queue = tm.queue(to, { group: name, results: codec })
    for await (const job of queue.receive()) {
      expect(() => job.progress({ done: new Set([1]) })).toThrow('an instance of Set in "done"')
      await expect(job.ack({ total: Promise.resolve(1) })).rejects.toMatchObject(UNSERIALIZABLE)
      await job.ack(job.value)
      break
    }
    expect(await queue.result(receipt)).toEqual({ id })
    await using table = await tm.table(topic('flags', { key: 'string', value: codec }))
    await expect(table.set(name, { at: null, users: new Set([1]) })).rejects.toMatchObject(UNSERIALIZABLE)
    const schedule = { cron: '0 0 * * *', to: 'flags', key: 'k', value: { map: new Map([[1, 2]]) } }
    await expect(tm.admin.diff({ schedules: { [name]: schedule } })).rejects.toThrow('an instance of Map')
  })

  it('admin calls refuse a misnamed option or an empty selection, and change nothing', async () => {
    const { admin } = tm
    const queue = { topic: name, group: name }
    const group = `${name}-readers`
    await tm.producer().send(name, { value: 'x' })
    await admin.queues.reset(queue, 'earliest')
    await admin.groups.resetOffsets(group, 'earliest', { topics: [{ topic: name }] })
    const noPartitions = [{ topic: name, partitions: [] }]
    const calls = [
      () => admin.deleteTopic(name, { dryRun: true } as never),
      () => admin.alterConfigs(name, { 'retention.ms': '1' } as never),
      () => admin.createTopic(`${name}-other`, { retention: { ms: '1y' } as never }),
      () => admin.schedules.create(name, { to: name, value: 'x', cron: '@yearly', timezone: 'Europe/Berlin' } as never),
      () => admin.users.createToken(name, name, { expiresIn: '1h' } as never),
      () => admin.quotas.set({ user: name, client: name } as never, { produce: 1 }),
      () => admin.rules.remove([{ user: undefined } as never]),
      () => admin.queues.purge(queue, { partition: 1 } as never),
      () => admin.queues.purge(queue, { partitions: [] }),
      () => admin.queues.purge({ topic: name } as never),
      () => admin.groups.resetOffsets(group, 'latest', { topic: 'other' } as never),
      () => admin.groups.resetOffsets(group, 'latest', { topics: [] }),
      () => admin.groups.resetOffsets(group, 'latest', { topics: noPartitions }),
      () => admin.groups.resetOffsets(group, 'latest', { topics: [{ topic: name, partition: 1 } as never] }),
      () => admin.groups.deleteOffsets(group, noPartitions),
      () => admin.cluster.electLeaders([], { unclean: true }),
      () => admin.cluster.raiseReplicas({ topics: [] }),
      () => admin.cluster.electLeaders(noPartitions, { unclean: true }),
      () => admin.cluster.reassign(name, 0, []),
    ]
    for (const call of calls) await expect(call(), String(call)).rejects.toMatchObject({ ...USAGE, outcome: 'failed' })
    expect(await admin.groups.offsets(group)).toMatchObject([{ offset: 0n }])
    expect(await admin.queues.purge(queue)).toBe(1)
  })

  it('every admin call refuses an unknown option', async () => {
    const calls = callsOf(await openHandles(tm, name, 'flags')).filter(({ path }) => path.includes('admin.'))
    const unknown = { topic: name, group: name, wrong: 1 }
    const accepted: string[] = []
    for (const { path, owner, name: method } of calls) {
      const messages: string[] = []
      for (const args of [[], [name], [name, name], [name, name, name], [name, 0, [1]], [{ topic: name, group: name }]])
        try {
          const result = await owner[method]?.(...args, unknown, unknown, unknown)
          await (result as Partial<AsyncGenerator> | undefined)?.next?.()
        } catch (error) {
          messages.push(String(error))
          if (/has no option/.test(String(error))) break
        }
      if (!/has no option/.test(messages.join())) accepted.push(path)
    }
    expect(calls.length).toBeGreaterThan(90)
    expect(accepted).toEqual([])
  })

  it('no call reports a wrong argument as a TypeError or as INTERNAL', async () => {
    const calls = callsOf(await openHandles(tm, name, 'flags')).filter((call) => call.name !== 'close')
    const problems: string[] = []
    for (const { path, owner, name: method } of calls)
      for (const args of [[], [{ wrong: 1 }], ['missing'], ['missing', { wrong: 1 }]]) {
        try {
          await owner[method]?.(...args)
        } catch (error) {
          if (!TidemarkError.is(error) || error.code === 'INTERNAL') problems.push(`${path} ${JSON.stringify(args)}: ${String(error)}`)
        }
      }
    expect(problems).toEqual([])
  })
})
