/** References at several versions, groups with different result schemas, and filters that lack a schema codec. */
import type { DescMessage } from '@bufbuild/protobuf'
import { beforeAll, describe, expect, it } from 'vitest'
import { topic } from '../../../client/index.ts'
import { avro, jsonSchema, protobuf, type SchemaCodec, type SchemaOptions } from '../../../client/schemas/index.ts'
import { registryOf } from '../../../client/schemas/registry.ts'
import { compile } from '../../../schemas/protobuf/compiler.ts'
import { avroRecord, TestRegistry } from '../../support/registry.ts'
import { captureWarnings } from '../../support/warnings.ts'
import { type Deployment, TOPOLOGIES } from '../topologies.ts'
import { COMPACT, framedItem, itemCodec, valuesOf } from './codec-support.ts'

interface Format {
  readonly schemaType: string
  readonly codec: (text: string, options: SchemaOptions) => SchemaCodec<unknown>
  /** A type with these string fields. */
  readonly leaf: (name: string, ...fields: string[]) => string
  /** A type whose field `to` has the referenced type. */
  readonly parent: (name: string, child: string) => string
}

const FORMATS: readonly Format[] = [
  {
    schemaType: 'AVRO',
    codec: avro,
    leaf: (name, ...fields) => avroRecord(name, ...fields.map((field) => ({ name: field, type: 'string', default: '' }))).schema,
    parent: (name, type) => avroRecord(name, { name: 'to', type }).schema,
  },
  {
    schemaType: 'PROTOBUF',
    codec: (text, options) => protobuf<unknown>(text, options),
    leaf: (name, ...fields) =>
      `syntax = "proto3"; message ${name} { ${fields.map((field, at) => `string ${field} = ${at + 1};`).join(' ')} }`,
    parent: (name, child) => `syntax = "proto3"; import "${child}"; message ${name} { ${child} to = 1; }`,
  },
  {
    schemaType: 'JSON',
    codec: jsonSchema,
    leaf: (title, ...fields) =>
      JSON.stringify({ title, properties: Object.fromEntries(fields.map((field) => [field, {}])), additionalProperties: false }),
    parent: (title, $ref) => JSON.stringify({ title, properties: { to: { $ref } } }),
  },
]

describe.each(TOPOLOGIES)('$name', ({ deploy, isSecured }) => {
  let cluster: Deployment
  let registry: TestRegistry
  beforeAll(async () => {
    cluster = await deploy({ shared: true })
    if (isSecured) await cluster.admin.admin.rules.add([{ user: 'app', operation: 'all', subject: '*' }])
    await cluster.untilInSync()
    registry = new TestRegistry(cluster.url(''), cluster.user?.headers)
    return () => cluster.close()
  })

  it.each(FORMATS)(
    'refuses a reference at two versions, but keeps stored schemas usable: $schemaType',
    async ({ schemaType, codec, leaf, parent }) => {
      const warnings = captureWarnings()
      const uses = (name: string, version = 1) => ({ name, subject: schemaType + name, version })
      const register = (name: string, schema: string, ...references: object[]) =>
        registry.register(schemaType + name, { schemaType, schema, references })
      await register('Address', leaf('Address', 'city'))
      await register('Address', leaf('Address', 'city', 'zip'))
      await register('Ordered', parent('Ordered', 'Address'), uses('Address'))
      const id = 1000 + (await register('Shipped', parent('Shipped', 'Address'), uses('Address', 2)))
      const [schema, both] = [parent('Event', 'Shipped'), [uses('Ordered'), uses('Shipped')]]
      const conflict = /'Address' names both version \d of subject .* and version \d of subject/
      for (const references of [both, both.toReversed(), [...both, uses('Address', 1)]])
        for (const route of ['POST /subjects/new/versions', 'POST /compatibility/subjects/new/versions'])
          expect(await registry.failure(route, { schemaType, schema, references })).toMatch(conflict)

      const subject = `${schemaType}Stored`
      await registryOf(cluster.admin).call('POST', `/subjects/${subject}/versions?importUpTo=${id}`, {
        schemaType,
        schema,
        references: both,
        id,
      })
      expect(await register('Stored', schema, ...both)).toBe(id)
      expect(await register('Copy', schema, ...both)).toBe(id)
      // The other order selects the other version, so it is a different schema.
      for (const query of ['', '?normalize=true'])
        expect(
          await registry.failure(`POST /subjects/${subject}/versions${query}`, { schemaType, schema, references: both.toReversed() }),
        ).toMatch(conflict)

      await cluster.createTopic(schemaType, { partitions: 1 })
      const Stored = topic(schemaType, { value: codec(schema, { subject, references: both }) })
      const Listed = topic(schemaType, { value: codec(schema, { references: [...both, uses('Address', 2)] }) })
      const values = [{ to: { to: { city: 'Bonn' } } }, { to: { to: { city: 'Bonn', zip: '53111' } } }]
      await cluster.tm.producer().send(Stored, { value: values[0] })
      expect(await valuesOf(cluster.tm, Stored)).toMatchObject([values[0]])
      await cluster.tm.producer().send(Listed, { value: values[1] })
      expect(await valuesOf(cluster.tm, Listed)).toMatchObject(values)
      await expect(valuesOf(cluster.tm, Stored, { onDecodeError: 'skip' })).rejects.toThrow(conflict)
      expect(warnings).toEqual([expect.stringMatching(/^TIDEMARK_SCHEMA_REFERENCE .*'Address'/)])
    },
  )

  it('prefers an import of generated code to an older version that a reference reaches', async () => {
    const { schemaType, leaf, parent } = FORMATS[1] as Format
    const uses = (name: string) => [{ name, subject: name, version: 1 }]
    await registry.register('Place', { schemaType, schema: leaf('Place', 'city') })
    await registry.register('Visit', { schemaType, schema: parent('Visit', 'Place'), references: uses('Place') })
    const { file } = compile({
      type: 'PROTOBUF',
      text: parent('Trip', 'Place'),
      dependencies: [{ name: 'Place', text: leaf('Place', 'city', 'zip') }],
    })
    const Trips = topic('trips', { value: protobuf(file.messages[0] as DescMessage, { references: uses('Visit') }) })
    await cluster.createTopic('trips', { partitions: 1 })
    await cluster.tm.producer().send(Trips, { value: { to: { zip: '53111' } } })
    expect(await valuesOf(cluster.tm, Trips)).toMatchObject([{ to: { zip: '53111' } }])
  })

  async function runJob(name: string, group: string, field: string, tm = cluster.tm): Promise<unknown> {
    const queue = tm.queue(name, { group, results: avro(avroRecord('Result', field).schema) })
    const stop = new AbortController()
    const id = await queue.add('job')
    const working = queue.work(() => ({ [field]: 1 }), { signal: stop.signal })
    const result = await Promise.race([working, queue.result(id, { signal: stop.signal, onWarning() {} })]).finally(() => stop.abort())
    await working
    return result
  }

  it('gives each group its own subject for results, and still checks its compatibility', async () => {
    await cluster.createTopic('uploads', { partitions: 1 })
    expect([await runJob('uploads', 'a', 'x'), await runJob('uploads', 'b', 'y')]).toEqual([{ x: 1 }, { y: 1 }])
    expect(await registry.ok('GET /subjects/uploads-result/versions')).toEqual([1])
    await expect(runJob('uploads', 'a', 'y')).rejects.toMatchObject({ code: 'INCOMPATIBLE_SCHEMA' })
  })

  it('writes a null that only `nullable` allows only on request', async () => {
    await cluster.createTopic('nulls', { partitions: 1 })
    const schema = { properties: { a: { type: 'string', nullable: true } } }
    const send = (a: unknown, nullable?: boolean) =>
      cluster.tm.producer().send(topic('nulls', { value: jsonSchema(schema, { nullable }) }), { value: { a } })
    await expect(send(null)).rejects.toThrow('add "null" to "type"')
    await expect(send(1, true)).rejects.toThrow('$.a: must be')
    await send(null, true)
  })

  it('keeps using an existing subject that all groups share', async () => {
    await cluster.createTopic('shared', { partitions: 1 })
    await registry.register('shared-result', avroRecord('Result', 'x'))
    await expect(runJob('shared', 'a', 'y')).rejects.toThrow(/subject shared-result: .*subject: 'shared-result-a'/)
    expect(await registry.ok('GET /subjects?subjectPrefix=shared')).toEqual(['shared-result'])
    expect(await runJob('shared', 'a', 'x')).toEqual({ x: 1 })
    expect(await runJob('shared', 'b', 'y')).toEqual({ y: 1 })
  })

  it.runIf(isSecured)("uses the shared subject if the ACLs do not allow the group's", async () => {
    await cluster.createTopic('narrow', { partitions: 1 })
    await cluster.admin.admin.rules.add([{ user: 'app', operation: 'all', subject: 'narrow-result-a', denied: true }])
    await cluster.untilInSync()
    expect(await runJob('narrow', 'a', 'x')).toEqual({ x: 1 })
    expect(await registry.ok('GET /subjects/narrow-result/versions')).toEqual([1])
  })

  it('stops a filter on fields at a framed value that the codec cannot decode, and commits nothing past it', async () => {
    captureWarnings()
    const { tm } = cluster
    const [filter, refusal] = ['value.n=1', /offset 0: .*needs a schema codec/]
    for (const name of ['framed', 'headers']) await cluster.createTopic(name, COMPACT)
    const Items = topic('framed', { key: 'string', value: itemCodec() })
    await tm.producer().send(Items, { key: 'a', value: { n: 1 } })
    await tm.producer().send('headers', { key: 'a', value: Buffer.of(2), headers: { __value_schema_id: framedItem(1, 0).subarray(0, 5) } })
    await expect(valuesOf(tm, topic('headers', { value: 'string' }), { filter })).rejects.toThrow(refusal)
    const options = { group: 'archive', start: 'earliest', filter } as const
    await expect(tm.consumer('framed', options).run(() => {})).rejects.toThrow(refusal)
    const stop = new AbortController()
    await tm.consumer(Items, options).run(({ value }) => stop.abort(value), { signal: stop.signal })
    expect(stop.signal.reason).toEqual({ n: 1 })
    expect(await valuesOf(tm, topic('framed'), { filter: [filter, 'value={*'] })).toEqual([])
    expect(await valuesOf(tm, topic('framed'), { filter, onDecodeError: 'skip' })).toEqual([])
    await using table = await tm.table('framed', { filter })
    expect(String(await new Promise((resolve) => table.on('error', resolve)))).toMatch(refusal)
  })
})
