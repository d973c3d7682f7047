/** How a table treats keys, values, filters, listeners and limits. */
import { beforeAll, describe, expect, it, vi } from 'vitest'
import { type Codec, json, type TidemarkError, topic } from '../../../client/index.ts'
import { codeOf, failureOf } from '../../client/support.ts'
import { Deployment } from '../topologies.ts'
import { COMPACT, compactedTopic, contentsOf, eventsOf, produce } from './table-support.ts'

let cluster: Deployment
beforeAll(async () => {
  cluster = await Deployment.open({ shared: true })
  return () => cluster.close()
})

describe('keys and values', () => {
  it('compares binary and JSON keys by their encoded bytes', async () => {
    await compactedTopic(cluster, 'binary')
    await using bytes = await cluster.tm.table('binary')
    const [small, large] = [Buffer.from([0, 0xff, 0x80]), Buffer.alloc(5000, 0xfe)]
    const value = Buffer.from(small)
    const writing = Promise.all([bytes.set(Buffer.from([0xff]), value), bytes.set(Buffer.from([0xfe]), large), bytes.set('é', 'text')])
    value.fill(1)
    await writing
    expect([bytes.get(Buffer.from([0xff])), bytes.get(Buffer.from([0xfe]))]).toEqual([small, large])
    expect([String(bytes.get(Buffer.from('é'))), bytes.has(Buffer.from([0xe9]))]).toEqual(['text', false])

    await compactedTopic(cluster, 'json-keys')
    await using objects = await cluster.tm.table(topic('json-keys', { key: json<object>(), value: json({ lossless: true }) }))
    await objects.set({ a: 1, b: 2 }, 2n ** 64n)
    expect([objects.get({ a: 1, b: 2 }), objects.has({ b: 2, a: 1 })]).toEqual([2n ** 64n, false])
    expect([...objects]).toEqual([[{ a: 1, b: 2 }, 2n ** 64n]])
  })

  it('does not merge string keys that are not UTF-8', async () => {
    await compactedTopic(cluster, 'latin-keys')
    await cluster.tm.producer().send(
      'latin-keys',
      [0xe4, 0xf6, 0x61].map((byte) => ({ key: Buffer.of(byte), value: 'x' })),
    )
    await using table = await cluster.tm.table(topic('latin-keys', { key: 'string', value: 'string' }))
    expect([table.has('a'), table.size]).toEqual([true, 3])
    expect(() => [...table.keys()]).toThrow('not UTF-8')
  })

  it('ignores records without a key, and distinguishes a JSON null from a tombstone', async () => {
    await cluster.createTopic('keyless')
    await cluster.tm.producer().send('keyless', [{ key: 'null', value: 'null' }, { value: '1' }])
    await cluster.tm.admin.alterConfigs('keyless', { set: COMPACT })
    await using table = await cluster.tm.table(topic('keyless', { key: 'string', value: json() }))
    expect([[...table], table.has('null')]).toEqual([[['null', null]], true])
  })

  it('fails to read a key whose latest record cannot be decoded, and does not report it as deleted', async () => {
    const Raw = await compactedTopic(cluster, 'undecodable')
    await produce(cluster.tm, Raw, { '"fixed"': '{', '"bad"': '1', 'bad key': '1' })
    await produce(cluster.tm, Raw, { '"fixed"': '2', '"bad"': '{' })
    await using table = await cluster.tm.table(topic('undecodable', { key: json<string>(), value: json<number>() }))
    const [errors, changes]: [TidemarkError[], unknown[]] = [[], []]
    table.on('error', (error) => errors.push(error))
    table.on('change', (change) => changes.push(change))
    expect([table.get('fixed'), table.size]).toEqual([2, 3])
    for (const read of [() => table.get('bad'), () => table.has('bad'), () => [...table]])
      expect(read).toThrow(expect.objectContaining({ code: 'SERIALIZATION_FAILED' }))
    await expect
      .poll(() => errors)
      .toMatchObject([{ code: 'SERIALIZATION_FAILED', offset: 4n, message: expect.stringContaining('2 such keys') }])
    await produce(cluster.tm, Raw, { '"fixed"': '}' })
    await table.set('bad', 3)
    expect(errors.slice(1)).toMatchObject([{ code: 'SERIALIZATION_FAILED', topic: 'undecodable', partition: 0, offset: 5n }])
    expect(changes.splice(0)).toEqual([{ key: 'bad', value: 3, previous: undefined }])
    await cluster.tm.producer().send(Raw, { key: 'bad key', value: null })
    await table.delete('fixed')
    expect([changes, contentsOf(table), table.size]).toEqual([[{ key: 'fixed', value: undefined, previous: undefined }], { bad: 3 }, 1])
    expect(table.isCurrent).toBe(true)
  })

  it('supports an asynchronous value codec and compressed batches, and rejects an asynchronous key codec', async () => {
    const Raw = await compactedTopic(cluster, 'asynchronous')
    const records = Array.from({ length: 300 }, (_, n) => ({ key: `k${n % 3}`, value: n === 299 ? null : String(n).padEnd(10_000) }))
    await cluster.tm.producer({ compression: 'gzip', batchBytes: '8MiB' }).send(Raw, records)
    const slow: Codec<number> = { encode: async (n) => Buffer.from(String(n)), decode: async (bytes) => Number(String(bytes)) }
    await using table = await cluster.tm.table(topic('asynchronous', { key: 'string', value: slow }))
    await table.set('k3', 7)
    expect(contentsOf(table)).toEqual({ k0: 297, k1: 298, k3: 7 })
    expect((await failureOf(cluster.tm.table(topic('asynchronous', { key: slow })))).message).toContain('requires a synchronous one')
  })

  it('fails only the write whose value cannot be encoded, also behind a pending write of its key', async () => {
    await compactedTopic(cluster, 'unencodable')
    const encode = async (text: string) => (text === 'bad' ? Promise.reject(new Error('refused')) : Buffer.from(text))
    await using table = await cluster.tm.table(topic('unencodable', { key: 'string', value: { encode, decode: String } }))
    const [, failure] = await Promise.all([table.set('k', 'good'), failureOf(table.set('k', 'bad'))])
    expect([failure.code, table.get('k')]).toEqual(['SERIALIZATION_FAILED', 'good'])
  })
})

describe('filter', () => {
  it.each([1, 3])('removes a key that stops matching, and applies tombstones (%i partitions)', async (partitions) => {
    const Flags = await compactedTopic(cluster, `filter-${partitions}`, partitions)
    const filter = ['key=eu.*', 'value=on*', 'header.tier=gold']
    await using table = await cluster.tm.table(Flags, { filter })
    const { changes } = eventsOf(table)
    const headers = { tier: 'gold' }
    for (const key of ['eu.a', 'eu.b', 'eu.c', 'eu.d', 'us.a']) await table.set(key, 'on', { headers })
    changes.length = 0
    await table.set('eu.a', 'off', { headers })
    await table.set('eu.b', 'on')
    await table.delete('eu.c')
    await table.delete('eu.a')
    expect(changes).toEqual(['eu.a: on -> undefined', 'eu.b: on -> undefined', 'eu.c: on -> undefined'])
    await using fresh = await cluster.tm.table(Flags, { filter })
    expect([contentsOf(table), table.size, contentsOf(fresh)]).toEqual([{ 'eu.d': 'on' }, 1, { 'eu.d': 'on' }])
  })

  it('does not expose a matching value that a record in another partition has superseded', async () => {
    const Flags = await compactedTopic(cluster, 'filter-moved', 2)
    const record = (key: string, partition: number, isOld: boolean) => ({
      key,
      partition,
      value: isOld ? 'on' : 'off',
      timestamp: Date.now() - (isOld ? 1000 : 0),
    })
    await cluster.tm.producer().send(Flags, [record('a', 0, true), record('a', 1, false), record('b', 1, true), record('b', 0, false)])
    await using table = await cluster.tm.table(Flags, { filter: 'value=on' })
    expect([...table]).toEqual([])
  })
})

describe('limits', () => {
  it('fails with TABLE_TOO_LARGE during the load and afterwards, and counts only the keys that it holds', async () => {
    const Flags = await compactedTopic(cluster, 'large')
    await using table = await cluster.tm.table(Flags, { maxBytes: '16KiB' })
    const { errors } = eventsOf(table)
    const value = 'x'.repeat(1000)
    await cluster.tm.producer().send(
      Flags,
      Array.from({ length: 100 }, () => ({ key: 'k0', value })),
    )
    await table.set('k1', value)
    await produce(cluster.tm, Flags, Object.fromEntries(Array.from({ length: 100 }, (_, n) => [`k${n}`, value])))
    const tooLarge = { code: 'TABLE_TOO_LARGE', message: expect.stringMatching(/topic large exceeds maxBytes \(16KiB\) at 15 keys/) }
    await expect.poll(() => errors).toMatchObject([tooLarge])
    expect([table.isCurrent, table.get('k0'), await codeOf(table.delete('k0'))]).toEqual([false, value, 'TABLE_TOO_LARGE'])
    expect(await failureOf(cluster.tm.table(Flags, { maxBytes: '16KiB' }))).toMatchObject(tooLarge)
    for (const part of [{ keys: ['k7', 'none'] }, { filter: 'key=k7' }]) {
      await using small = await cluster.tm.table(Flags, { maxBytes: '2KiB', ...part })
      expect([...small.keys()]).toEqual(['k7'])
    }
  })

  it('rejects invalid options, keys and values', async () => {
    const Flags = await compactedTopic(cluster, 'invalid')
    const open = (options: object) => failureOf(cluster.tm.table(Flags, options))
    expect((await open({ maxbytes: 1 })).message).toContain('did you mean maxBytes?')
    expect((await open({ maxBytes: 'much' })).message).toContain('maxBytes is "much"')
    expect((await open({ filter: 'size>1' })).message).toContain('invalid filter condition')
    expect((await open({ keys: 'a' })).message).toContain('expected an array')
    await using table = await cluster.tm.table(Flags)
    expect((await failureOf(table.set('a', null as never))).message).toContain('use delete')
    expect((await failureOf(table.delete(undefined as never))).message).toContain('cannot be undefined')
    expect(() => table.on('changed' as never, () => {})).toThrow('did you mean change?')
  })
})

describe('listeners and lifetime', () => {
  it('a listener that throws affects neither the table nor other listeners', async ({ onTestFinished }) => {
    const warn = vi.spyOn(process, 'emitWarning').mockImplementation(() => {})
    onTestFinished(() => warn.mockRestore())
    await using table = await cluster.tm.table(await compactedTopic(cluster, 'listeners'))
    const fail = (): never => {
      throw new Error('oops')
    }
    const remove = table.on('change', fail)
    await table.set('a', '1')
    expect(warn.mock.calls).toEqual([
      [expect.stringMatching(/^table listeners: a change listener threw: Error: oops, at /), 'TidemarkWarning', 'TIDEMARK_TABLE_ERROR'],
    ])
    table.on('change', async () => fail())
    table.on('error', fail)
    const { changes, errors } = eventsOf(table)
    await table.set('a', '2')
    remove()
    await table.set('a', '3')
    expect([changes, table.isCurrent]).toEqual([['a: 1 -> 2', 'a: 2 -> 3'], true])
    expect(errors.map(({ cause }) => (cause as Error).message)).toEqual(['oops', 'oops', 'oops'])
    expect(warn).toHaveBeenLastCalledWith(
      expect.stringMatching(/^table listeners: an error listener threw: Error: oops, at /),
      'TidemarkWarning',
      'TIDEMARK_TABLE_ERROR',
    )
  })

  it('closing the client finishes pending writes and closes its tables, which stay readable', async () => {
    const Flags = await compactedTopic(cluster, 'closing')
    const tm = await cluster.connect()
    const table = await tm.table(Flags)
    const { errors } = eventsOf(table)
    const writes = Promise.all([table.set('a', '1'), table.set('a', '2')])
    const opening = codeOf(tm.table(Flags))
    await tm.close()
    await writes
    expect([table.get('a'), table.isCurrent, errors]).toEqual(['2', false, []])
    expect([await opening, await codeOf(table.set('a', '3')), await codeOf(tm.table(Flags))]).toEqual(['CLOSED', 'CLOSED', 'CLOSED'])
  })
})
