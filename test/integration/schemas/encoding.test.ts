/** The CLI and the HTTP API encode JSON with the subjects of a topic. */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { beforeAll, describe, expect, it } from 'vitest'
import { RecordDecoder } from '../../../cli/records/consume-decode.ts'
import { framePrefix } from '../../../schemas/framing.ts'
import { NO_CONTEXTS, runCli } from '../../cli/support.ts'
import { avroRecord, TestRegistry } from '../../support/registry.ts'
import { post } from '../http/http-support.ts'
import { authority } from '../tls-support.ts'
import { type Deployment, OPEN_NODE, TOPOLOGIES } from '../topologies.ts'

const COUNT = avroRecord('Count', { name: 'n', type: 'long' })
const EVENTS = { schemaType: 'PROTOBUF', schema: 'syntax = "proto3"; message Credited { int32 n = 1; } message Debited { int32 n = 1; }' }
const LARGEST = '{"n":9223372036854775807}'
const LARGEST_BYTES = [0xfe, ...Buffer.alloc(8, 0xff), 1]
const NDJSON = { 'content-type': 'application/x-ndjson' }

const framed = (id: number, ...payload: number[]) => Buffer.concat([framePrefix(id), Buffer.from(payload)])
const matching = (pattern: RegExp) => expect.stringMatching(pattern)

function recordsOf({ tm }: Deployment, topic: string) {
  return Array.fromAsync(tm.consumer(topic, { start: 'earliest', end: 'now' }), ({ key, value, headers }) => ({ key, value, headers }))
}

describe.each(TOPOLOGIES)('$name', ({ deploy, isSecured }) => {
  let cluster: Deployment
  let registry: TestRegistry
  let cwd: string
  const cli = (line: string, input = '') => {
    const env = { ...NO_CONTEXTS, TIDEMARK_BOOTSTRAP: cluster.entry.address, ...(cluster.user && { TIDEMARK_TOKEN: cluster.user.token }) }
    const [command = '', ...rest] = line.split(' ')
    return runCli([command, ...(isSecured ? ['--tls-ca', 'ca.pem'] : []), ...rest], { env, cwd, input })
  }
  const create = async (topic: string, schema: object = COUNT, configs = {}) => {
    await cluster.createTopic(topic, { partitions: 1, configs })
    return registry.register(`${topic}-value`, schema)
  }
  const valuesOf = async (topic: string) => (await recordsOf(cluster, topic)).map(({ value }) => value)
  beforeAll(async () => {
    cluster = await deploy({ shared: true })
    if (isSecured) await cluster.admin.admin.rules.add([{ user: 'app', operation: 'all', subject: '*' }])
    await cluster.untilInSync()
    registry = new TestRegistry(cluster.url(''), cluster.user?.headers)
    await registry.register('first', COUNT)
    await cluster.untilInSync()
    cwd = mkdtempSync(join(tmpdir(), 'tidemark-encoding-'))
    writeFileSync(join(cwd, 'ca.pem'), authority.cert)
    return () => cluster.close().finally(() => rmSync(cwd, { recursive: true }))
  })

  it('encodes on every HTTP route once the topic has subjects, but only on request after a plain record', async () => {
    await cluster.createTopic('web', { partitions: 1 })
    expect((await post(cluster, '/topics/web/records', { value: 'plain' })).body).toEqual({ partition: 0, offset: 0 })
    expect((await post(cluster, '/topics/web/records?encode=true', { value: 1 })).body).toMatchObject({ code: 'UNKNOWN_SCHEMA' })
    const [id, keyId] = [await registry.register('web-value', COUNT), await registry.register('web-key', { schema: '"string"' })]
    // The secured entry node has no replica of the registry, so its cache must expire.
    const probe = async () => (await post(cluster, '/topics/web/records', { key: 'k', value: {} })).body
    if (isSecured) await expect.poll(probe, { timeout: 30_000 }).toMatchObject({ code: 'SERIALIZATION_FAILED' })
    for (const [path, before, after, headers] of [
      ['/topics/web/records', '{"records":[{', '}]}', {}],
      ['/topics/web/records', '\n{', '}\n', NDJSON],
      ['/queues/web/add', '{"group":"g",', '}', {}],
      ['/transactions', '{"records":[{"topic":"web",', '}]}', {}],
    ] as const) {
      const send = async (value: string, query = '') =>
        (await post(cluster, path + query, `${before}"key":"7","value":${value}${after}`, headers)).body
      expect(await send(LARGEST)).toMatchObject({ code: 'SERIALIZATION_FAILED', message: matching(/newest record .*encode=false/) })
      expect(await send(LARGEST, '?encode=true')).not.toHaveProperty('warning')
      expect(await send('{"n":[]}', '?encode=true')).toMatchObject({ code: 'SERIALIZATION_FAILED', message: matching(/web-value: .*n/) })
      expect(await send(LARGEST, '?encode=false')).not.toHaveProperty('warning')
      await expect
        .poll(async () => (await recordsOf(cluster, 'web')).slice(-2), { timeout: 30_000 })
        .toMatchObject([
          { key: framed(keyId, 2, 0x37), value: framed(id, ...LARGEST_BYTES) },
          { key: Buffer.from('7'), value: Buffer.from(LARGEST) },
        ])
    }
    const upload = `${'{"value":{"n":1}}\n'.repeat(2500)}\n{"value":{}}\n{"value":{"n":1}}\n`
    expect((await post(cluster, '/topics/web/records?encode=true', upload, NDJSON)).body).toMatchObject({ line: 2502, written: 2500 })
    if (!isSecured) return
    const { headers } = await cluster.createUser('writer', [{ operation: 'write', topic: 'web' }])
    expect((await post(cluster, '/topics/web/records?encode=true', { value: { n: 1 } }, headers)).body).toMatchObject({
      message: matching(/needs read/),
    })
  })

  it('encodes or refuses by default, judging by the newest committed record of all partitions', async () => {
    await cluster.createTopic('defaults', { partitions: 3 })
    const id = await registry.register('defaults-value', COUNT)
    const send = async (value: object) => (await post(cluster, '/topics/defaults/records', { key: 'k', value, partition: 0 })).body
    expect(await cli('produce defaults -p 0 -q', '{"n":1}')).toMatchObject({ code: 0, stderr: '' })
    await cluster.tm.transaction((tx) => tx.send('defaults', { key: 'k', value: 'plain', partition: 1 }))
    await expect.poll(() => valuesOf('defaults'), { timeout: 30_000 }).toHaveLength(2)
    expect(await cli('queue add defaults -g g {"n":2}')).toMatchObject({ code: 1, stderr: matching(/newest record .*--no-encode/) })
    expect(await send({ n: 2 })).toMatchObject({ message: matching(/newest record/) })
    await cluster.tm.producer().send('defaults', { key: 'k', value: framed(id, 4), partition: 2 })
    expect(await send({})).toMatchObject({ code: 'SERIALIZATION_FAILED', message: matching(/does not match/) })
    expect(await send({ n: 3 })).toEqual({ partition: 0, offset: 1 })
    expect(await cli('produce defaults -p 0', '{"n":4}\ntext')).toMatchObject({ code: 1, stderr: matching(/record 2: .*does not match/) })
    expect(await valuesOf('defaults')).toEqual(expect.arrayContaining([2, 4, 6, 8].map((n) => framed(id, n))))
    expect(await valuesOf('defaults')).toHaveLength(5)
  })

  it('encodes for a topic that requires a schema, whose refusal names the mismatch', async () => {
    await create('required', COUNT, { 'schema.required': 'value' })
    expect(await cli('produce required', `${LARGEST}\n{}\n${LARGEST}`)).toMatchObject({ code: 1, stderr: matching(/^error: record 2: /) })
    expect(await valuesOf('required')).toHaveLength(1)
    for (const [path, fields] of [
      ['/topics/required/records', {}],
      ['/queues/required/add', { group: 'g' }],
    ] as const) {
      expect(await post(cluster, path, { ...fields, value: { n: 1 } })).toMatchObject({ status: 200 })
      expect((await post(cluster, path, { ...fields, value: {} })).body).toMatchObject({
        code: 'INVALID_RECORD',
        message: matching(/does not match version 1/),
      })
    }
  })

  it('writes decoded records back byte for byte', async () => {
    await registry.ok('PUT /config/mixed-value', { compatibility: 'NONE' })
    const avro = await create('mixed')
    const proto = await registry.register('mixed-value', EVENTS)
    const json = await registry.register('mixed-value', { schemaType: 'JSON', schema: '{"type":"object"}' })
    const keyId = await registry.register('elsewhere', { schema: '["null","string"]' })
    const { guid } = await registry.ok(`GET /schemas/ids/${proto}`)
    await cluster.tm
      .producer()
      .send('mixed', [
        { key: framed(keyId, 2, 2, 0x37), value: framed(avro, ...LARGEST_BYTES), headers: { a: 'b' } },
        { key: framed(keyId, 0), value: framed(proto, 2, 2, 8, 5) },
        { value: Buffer.of(8, 5), headers: { __value_schema_id: Buffer.from(`01${guid.replaceAll('-', '')}0202`, 'hex') } },
        { value: framed(json, ...Buffer.from('{"n":19.90}')) },
        { value: framed(9999, 2) },
        { key: 'deleted', value: null },
      ])
    const original = await recordsOf(cluster, 'mixed')
    const page = await (await cluster.fetch('/topics/mixed/records?decode=true')).text()
    const { stdout } = await cli('consume mixed -e --decode --json')
    expect(await cli('produce mixed --json --encode -q', stdout)).toMatchObject({ code: 0, stderr: '' })
    expect(await post(cluster, '/topics/mixed/records?encode=true', page)).toMatchObject({ status: 200 })
    expect(await recordsOf(cluster, 'mixed')).toEqual([...original, ...original, ...original])

    // The id of another subject gives way to the subject of the target.
    const other = await create('other', avroRecord('Other', 'n'))
    await post(cluster, '/topics/other/records', { value: { n: 1 }, valueSchema: { id: avro } })
    expect((await post(cluster, '/topics/other/records', { value: {}, valueSchema: {} })).status).toBe(400)
    expect((await post(cluster, '/topics/other/records', { value: { n: 1 }, valueSchema: { version: 1 } })).status).toBe(400)
    expect(await valuesOf('other')).toEqual([framed(other, 2)])
  })

  it('produce uses the newest version that matches, and stops at a mismatch with --encode', async () => {
    const first = await create('lines', avroRecord('Count', 'n', 'removed'))
    const id = await registry.register('lines-value', COUNT)
    const { stderr } = await cli('produce lines --encode', `${LARGEST}\n{"n":1,"removed":2}\ntext\n`)
    expect(stderr).toMatch(/record 2: the value is encoded with version 1.*\n.*record 3: the value does not match .* lines-value/)
    expect(await cli('produce lines --no-encode -q', 'text')).toMatchObject({ code: 0, stderr: '' })
    expect(await cli('produce lines --encode', '{"n":3}\n{}\n{"n":4}\n')).toMatchObject({ code: 1, stderr: matching(/record 2: /) })
    expect(await valuesOf('lines')).toEqual([framed(id, ...LARGEST_BYTES), framed(first, 2, 4), Buffer.from('text'), framed(id, 6)])
  })

  it('adds and shows jobs', async () => {
    await create('jobs')
    expect(await cli(`queue add jobs --encode -g g ${LARGEST}`)).toMatchObject({ code: 0, stderr: '' })
    expect((await cli('queue peek jobs -g g --decode')).stdout).toContain(LARGEST)
    const echo = `${process.execPath} -e process.stdin.pipe(process.stdout);process.exitCode=65`
    expect((await cli(`queue work jobs -g g -n 1 --decode -- ${echo}`)).stdout).toBe(LARGEST)
    await expect
      .poll(async () => (await cli('queue dead list jobs -g g --decode -o jsonl')).stdout, { timeout: 50_000 })
      .toContain(`"value":${LARGEST}`)
  })

  if (isSecured) return

  it('selects a Protobuf message, and warns about output that omits it', async () => {
    const id = await create('events', EVENTS)
    expect(await cli('produce events --message Debited --atomic', '{"n":5}\n')).toMatchObject({ code: 0 })
    expect(await cli('consume events --offset start -n 1 --decode')).toMatchObject({
      stdout: '{"n":5}\n',
      stderr: matching(/Debited.*--json/),
    })
    expect(await valuesOf('events')).toEqual([framed(id, 2, 2, 8, 5)])
  })

  it('encodes table values, delayed records and schedules', async () => {
    const id = await create('state', COUNT, { 'cleanup.policy': 'compact' })
    await cli('table set --encode state k {"n":1}')
    expect(await valuesOf('state')).toEqual([framed(id, 2)])
    expect((await cli('table get state k --decode')).stdout).toBe('{"n":1}\n')
    expect((await cli('table list state --decode')).stdout).toContain('{"n":1}')
    await post(cluster, '/topics/state/records?encode=true', { key: 'k', value: { n: 2 }, delay: '1h' })
    expect(JSON.parse((await cli('delayed list state --decode -o json')).stdout)).toMatchObject([{ value: { n: 2 }, valueSchema: { id } }])
    const schedule = 'schedule create yearly --encode --cron @yearly --to state -k k --value {"n":3}'
    await cli(schedule)
    await registry.register('state-value', avroRecord('Count', { name: 'n', type: 'double' }))
    expect(await cli(schedule)).toMatchObject({ code: 0, stderr: matching(/latest schema/) })
    expect(await cluster.tm.admin.schedules.list()).toMatchObject([{ raw: framed(id, 6) }])
    const file = 'schedules: { daily: { cron: "@daily", to: state, key: k, value: { n: 1 } } }'
    expect(await cli('apply -', file)).toMatchObject({ code: 1, stderr: matching(/does not encode with subject state-value/) })
  })

  it('names an ambiguous union branch in the output of the CLI and HTTP, but not for filters', async () => {
    const long = framed(await create('unions', avroRecord('Either', { name: 'n', type: ['int', 'long'] })), 2, 10)
    await cluster.tm.producer().send('unions', { value: long })
    const { stdout } = await cli('consume unions -e --decode --filter value.n=5')
    expect(stdout).toBe('{"n":{"long":5}}\n')
    const page = await (await cluster.fetch('/topics/unions/records?decode=true&filter=value.n%3D5')).json()
    expect(page).toMatchObject({ records: [{ value: { n: { long: 5 } } }] })
    await cli('produce unions', stdout)
    await post(cluster, '/topics/unions/records', page)
    expect(await valuesOf('unions')).toEqual([long, long, long])
  })

  it('suggests the subject for a mistyped one, and fails the check of a topic name', async () => {
    await registry.register('orders-value', COUNT)
    const check = (subject: string) => cli(`schema check ${subject} - --type avro`, COUNT.schema)
    expect(await check('ordres-value')).toMatchObject({ code: 0, stderr: matching(/did you mean orders-value\?/) })
    expect(await check('orders')).toMatchObject({ code: 3, stdout: '', stderr: matching(/did you mean orders-value\?/) })
    expect((await cli('schema show orders')).stderr).toContain('did you mean orders-value?')
  })

  it('bounds the bytes that default values add to a request', async () => {
    await create('padded', avroRecord('Padded', { name: 'text', type: 'string', default: 'x'.repeat(500_000) }))
    const { body } = await post(cluster, '/topics/padded/records?encode=true', { records: Array(100).fill({ value: {} }) })
    expect(body).toMatchObject({ code: 'LIMIT_EXCEEDED', written: 0 })
  })
})

it('encodes with an external registry, and while it is down writes only to the topics that it has looked up', async () => {
  const external = await OPEN_NODE.deploy()
  const id = await new TestRegistry(external.url('')).register('known-value', COUNT)
  const cluster = await OPEN_NODE.deploy({ settings: { schemaRegistryUrl: external.url('') } })
  for (const topic of ['known', 'plain', 'unknown', 'adopted']) await cluster.createTopic(topic, { partitions: 1 })
  const send = async (topic: string, query = '') => (await post(cluster, `/topics/${topic}/records${query}`, { value: { n: 1 } })).body
  await send('known', '?encode=true')
  for (const topic of ['plain', 'adopted']) await send(topic)
  await external.entry.stop()
  await send('known', '?encode=true')
  expect(await recordsOf(cluster, 'known')).toMatchObject([{ value: framed(id, 2) }, { value: framed(id, 2) }])
  expect(await send('unknown')).toMatchObject({ code: 'REGISTRY_UNAVAILABLE', retriable: true })
  expect(await send('plain', '?encode=true')).toMatchObject({ code: 'REGISTRY_UNAVAILABLE', retriable: true })
  expect(await send('plain')).toMatchObject({ offset: 1, warning: matching(/not checked for a subject plain-value/) })
  await cluster.tm.producer().send('adopted', { value: framed(id, 2) })
  for (const query of ['?encode=true', '']) expect(await send('adopted', query)).toMatchObject({ code: 'REGISTRY_UNAVAILABLE' })
  await cluster.tm.producer().send('unknown', { value: framed(id + 1, ...Buffer.from('{"n":"ciphertext"}')) })
  const unavailable = { code: 'REGISTRY_UNAVAILABLE' }
  const read = async (query: string) => (await cluster.fetch(`/topics/unknown/records?${query}`)).json()
  expect(await read('decode=true')).toMatchObject({ records: [{ valueSchema: { error: unavailable } }] })
  expect(await read('filter=value.n%3D1')).toMatchObject(unavailable)
  const decoder = new RecordDecoder(await cluster.connect({ requestTimeout: 200 }), {
    registry: external.url(''),
    conditions: [],
    printsDecoded: true,
  })
  const [stored] = await recordsOf(cluster, 'unknown')
  await expect(decoder.decode({ topic: 'unknown', key: null, value: stored?.value ?? null }, 'value')).rejects.toMatchObject(unavailable)
  await cluster.createTopic('required', { configs: { 'schema.required': 'value' } })
  expect(await send('required')).toMatchObject({ code: 'REGISTRY_UNAVAILABLE', retriable: true })
})
