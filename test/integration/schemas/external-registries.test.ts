/** The rules and contexts of an external registry. */
import { beforeAll, expect, it } from 'vitest'
import { RecordDecoder } from '../../../cli/records/consume-decode.ts'
import { importRegistry } from '../../../schemas/registry-import.ts'
import { type Codec, topic } from '../../../client/index.ts'
import { avro } from '../../../client/schemas/index.ts'
import { registryOf } from '../../../client/schemas/registry.ts'
import { framePrefix } from '../../../schemas/framing.ts'
import type { RuleSet, SubjectVersion } from '../../../schemas/registry-api.ts'
import { ENCRYPT, externalRegistry } from '../../support/external-registry.ts'
import { avroRecord } from '../../support/registry.ts'
import { type Deployment, OPEN_NODE } from '../topologies.ts'
import { framedItem, itemCodec, NOTE, valuesOf } from './codec-support.ts'

const ITEM = { subject: 'items', version: 1, id: 1, ...avroRecord('Item', 'n') }
const OUTER = { ...avroRecord('Outer', { name: 'item', type: 'Item' }), references: [{ name: 'Item', subject: 'items', version: 1 }] }
const REFUSED = expect.stringMatching(/^INVALID_SCHEMA .*rule 'hide'/)

let cluster: Deployment
let topics = 0
beforeAll(async () => {
  cluster = await OPEN_NODE.deploy({ shared: true })
  await cluster.createTopic('written', { partitions: 1 })
  return () => cluster.close()
})

const failure = ({ code, message }: { code: string; message: string }): string => `${code} ${message}`

function write<T>(codec: Codec<T>, value: T): Promise<string> {
  return cluster.tm
    .producer()
    .send(topic('written', { value: codec }), { value })
    .then(() => 'written', failure)
}

async function read<T>(codec: Codec<T>, value: Buffer, filter: string[] = [], name = `read-${++topics}`): Promise<unknown> {
  await cluster.createTopic(name, { partitions: 1 })
  await cluster.tm.producer().send(name, { value })
  return valuesOf(cluster.tm, topic(name, { value: codec }), { onDecodeError: 'skip', filter }).then(([first]) => first, failure)
}

it.each<[string, RuleSet, unknown, unknown]>([
  ['field encryption', { domainRules: [ENCRYPT] }, REFUSED, REFUSED],
  ['payload encryption', { encodingRules: [ENCRYPT] }, REFUSED, REFUSED],
  ['an unknown kind of rule', { futureRules: [{ name: 'hide' }] }, REFUSED, REFUSED],
  ['a rule for writes', { domainRules: [{ ...ENCRYPT, mode: 'WRITE' }] }, REFUSED, { n: 1 }],
  ['a rule for reads', { domainRules: [{ ...ENCRYPT, mode: 'READ' }] }, 'written', REFUSED],
  ['a disabled rule', { domainRules: [{ ...ENCRYPT, disabled: true }], migrationRules: null }, 'written', { n: 1 }],
  ['a disabled rule set', { domainRules: [ENCRYPT], enableAt: 'NONE' }, 'written', { n: 1 }],
])('refuses only the operations that need %s', async (_, ruleSet, written, decoded) => {
  const options = { registry: await externalRegistry({ ...ITEM, ruleSet }), subject: 'items' }
  for (const autoRegister of [true, false]) expect(await write(itemCodec({ ...options, autoRegister }), { n: 1 })).toEqual(written)
  expect(await read(itemCodec(options), framedItem(1, 1))).toEqual(decoded)
  expect(await read(itemCodec(options), framedItem(1, 1), ['value.n=2'])).toEqual(decoded === REFUSED ? REFUSED : undefined)
})

it('refuses to write despite a condition, and ignores only the rules that the codec names', async () => {
  const domainRules = [ENCRYPT, { name: 'positive', kind: 'CONDITION', mode: 'WRITE', type: 'CEL' }]
  const options = { registry: await externalRegistry({ ...ITEM, ruleSet: { domainRules } }), subject: 'items' }
  expect(await write(itemCodec({ ...options, ignoreRules: ['positive'] }), { n: 1 })).toEqual(REFUSED)
  expect(await write(itemCodec({ ...options, ignoreRules: ['hide'] }), { n: 1 })).toMatch(/^INVALID_SCHEMA .*rule 'positive'/)
  expect(await write(itemCodec({ ...options, ignoreRules: ['hide', 'positive'] }), { n: 1 })).toBe('written')
  expect(() => itemCodec({ ignoreRules: 'hide' as never })).toThrow('ignoreRules')
})

it('refuses to write a referenced type that has a rule, and refuses rules by default', async () => {
  const registry = await externalRegistry(
    { ...ITEM, ruleSet: { domainRules: [ENCRYPT] } },
    { ...OUTER, subject: 'outer', version: 1, id: 2 },
  )
  const codec = avro(OUTER.schema, { registry, subject: 'outer', references: OUTER.references })
  expect(await write(codec, { item: { n: 1 } })).toEqual(REFUSED)
  expect(await read(codec, framedItem(2, 1))).toEqual({ item: { n: 1 } })
  const client = registryOf(cluster.tm, registry)
  expect(await client.sourceOf(1).catch(failure)).toEqual(REFUSED)
  expect(await client.resolve(await client.call('GET', '/subjects/outer/versions/latest')).catch(failure)).toEqual(REFUSED)
})

it('refuses to read across a migration rule, but not on either side of it', async () => {
  const fields = (version: number) => ({ ...NOTE, name: `note${version}` })
  const versions = [1, 2, 3, 4].map((version): SubjectVersion => {
    const ruleSet = version === 3 ? { migrationRules: [{ ...ENCRYPT, type: 'JSONATA', mode: 'UPDOWN' }] } : null
    return { subject: 'moved-value', version, id: version, ...avroRecord('Item', 'n', fields(version)), ruleSet }
  })
  const registry = await externalRegistry(...versions)
  const recordOf = (id: number) => Buffer.concat([framedItem(id, 1), Buffer.of(0)])
  const readAs = (reader: number, writer: number) => read(itemCodec({ registry, subject: 'moved-value' }, fields(reader)), recordOf(writer))
  expect([await readAs(4, 1), await readAs(2, 4), await readAs(99, 1)]).toEqual([REFUSED, REFUSED, REFUSED])
  expect([await readAs(2, 1), await readAs(4, 3), await readAs(3, 3)]).toMatchObject([{ n: 1 }, { n: 1 }, { n: 1 }])
  const codec = itemCodec({ registry }, fields(4))
  expect([await read(codec, recordOf(1)), await read(codec, recordOf(1), [], 'moved')]).toMatchObject([{ n: 1 }, REFUSED])
})

it("looks up ids and references in the context of the codec's subject", async () => {
  const registry = await externalRegistry(
    { ...ITEM, ...avroRecord('Item', 'b', 'a') },
    { ...OUTER, subject: 'outer', version: 1, id: 2 },
    { ...ITEM, subject: ':.test:items', ...avroRecord('Item', 'a', 'b') },
    { ...OUTER, subject: ':.test:outer', version: 1, id: 2 },
  )
  const codec = avro(OUTER.schema, { registry, subject: ':.test:outer', references: OUTER.references })
  const [value, bytes] = [{ item: { a: 1, b: 2 } }, Buffer.of(0, 0, 0, 0, 2, 2, 4)]
  expect(await write(codec, value)).toBe('written')
  expect((await valuesOf(cluster.tm, topic('written'))).at(-1)).toEqual(bytes)
  expect(await read(codec, bytes, ['value.item.a=1'])).toEqual(value)
  expect(
    await read(avro(avroRecord('Item', 'a', 'b').schema, { registry, subject: ':.test:items' }), Buffer.of(0, 0, 0, 0, 1, 2, 4)),
  ).toEqual(value.item)
})

it('reports rules and contexts as failures of an import', async () => {
  const source = await externalRegistry({ ...ITEM, ruleSet: { encodingRules: [ENCRYPT] } }, { ...ITEM, subject: ':.test:items' })
  const { failures } = await importRegistry(registryOf(cluster.tm, source), registryOf(cluster.tm), false)
  expect(failures.toSorted()).toEqual([expect.stringContaining('context'), expect.stringContaining('ruleSet')])
})

it('does not drop an alias together with the rules of an import', async () => {
  const source = await externalRegistry({ ...ITEM, subject: 'aliased' })
  const { failures } = await importRegistry(registryOf(cluster.tm, source), registryOf(cluster.tm), true)
  expect(failures).toEqual([expect.stringContaining('the field alias')])
})

it('decodes on a node and in the CLI unless a rule transforms what is read, also for JSON', async () => {
  const registry = await externalRegistry(
    { ...ITEM, ruleSet: { domainRules: [ENCRYPT] } },
    { ...ITEM, id: 2, schemaType: 'JSON', schema: '{}', ruleSet: { domainRules: [ENCRYPT] } },
    {
      ...ITEM,
      id: 3,
      ruleSet: {
        domainRules: [
          { ...ENCRYPT, mode: 'WRITE' },
          { ...ENCRYPT, kind: 'CONDITION' },
        ],
      },
    },
  )
  const node = await OPEN_NODE.deploy({ settings: { schemaRegistryUrl: registry.url } })
  await node.createTopic('items', { partitions: 1 })
  for (const value of [framedItem(1, 1), Buffer.concat([framePrefix(2), Buffer.from('{"n":1}')]), framedItem(3, 1)])
    await node.tm.producer().send('items', { value })
  const refused = { valueSchema: { error: { code: 'INVALID_SCHEMA' } } }
  const page = await (await node.fetch('/topics/items/records?from=earliest&decode=true')).json()
  expect(page).toMatchObject({ records: [refused, refused, { value: { n: 1 } }] })
  const decoder = new RecordDecoder(node.tm, { registry: registry.url, conditions: ['value.n=1'], printsDecoded: false })
  const messages = node.tm.consumer('items', { start: 'earliest', end: 'now' })
  expect(await Array.fromAsync(messages, (message) => decoder.select(message).catch(failure))).toEqual([REFUSED, REFUSED, {}])
})
