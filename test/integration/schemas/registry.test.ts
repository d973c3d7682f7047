/** The registry's REST API. */
import { beforeAll, describe, expect, it } from 'vitest'
import { INTERNAL_TOPICS, SCHEMAS_TOPIC } from '../../../protocol/naming/internal-topics.ts'
import { avroRecord, avroWrapper, TestRegistry } from '../../support/registry.ts'
import { times } from '../jobs/job-support.ts'
import { type Deployment, OPEN_NODE, TOPOLOGIES } from '../topologies.ts'

const GUID = '11111111-2222-3333-4444-555555555555'
const optional = (name: string) => ({ name, type: 'int', default: 0 })

describe.each(TOPOLOGIES)('$name', ({ deploy, isSecured }) => {
  let cluster: Deployment
  let registry: TestRegistry
  beforeAll(async () => {
    cluster = await deploy({ shared: true, onDisk: true })
    if (isSecured) await cluster.admin.admin.rules.add([{ user: 'app', operation: 'all', subject: '*' }])
    await cluster.untilInSync()
    registry = new TestRegistry(cluster.url(''), cluster.user?.headers)
    return () => cluster.close()
  })

  it('responds to reads and deletions without creating its topic', async () => {
    expect(await registry.ok('GET /subjects')).toEqual([])
    expect(await registry.ok('GET /config')).toEqual({ compatibilityLevel: 'BACKWARD' })
    expect(await registry.ok('DELETE /mode')).toEqual({ mode: 'READWRITE' })
    expect(await registry.failure('DELETE /subjects/none')).toMatch(/^40401/)
    await expect(cluster.admin.admin.describeTopic(SCHEMAS_TOPIC)).rejects.toMatchObject({ code: 'UNKNOWN_TOPIC' })
  })

  it('gives each schema one id and one version when many callers register through all nodes of a new cluster', async () => {
    const clients = cluster.nodes.map((node) => new TestRegistry(cluster.url('', node), cluster.user?.headers))
    const register = async (at: number) =>
      clients[at % clients.length]?.register(`crowd${at % 4}`, avroRecord('Crowd', optional(`f${at % 10}`)))
    const ids = await Promise.all(times(100, register))
    expect(ids).toEqual(times(100, (at) => ids[at % 10]))
    expect(new Set(ids)).toEqual(new Set(times(10, (at) => at + 1)))
    expect(await registry.ok('GET /subjects/crowd0/versions')).toEqual([1, 2, 3, 4, 5])
    expect(await registry.ok('GET /subjects?subjectPrefix=crowd&offset=1&limit=2')).toEqual(['crowd1', 'crowd2'])
    expect(await registry.ok('GET /schemas?subjectPrefix=crowd3&latestOnly=true')).toMatchObject([{ version: 5 }])
  })

  it('accepts only one of two concurrent versions that are incompatible with each other', async () => {
    await registry.register('race', avroRecord('Race'))
    const fields = [optional('a'), { name: 'a', type: 'string', default: '' }]
    const replies = await Promise.all(fields.map((field) => registry.send('POST /subjects/race/versions', avroRecord('Race', field))))
    expect(new Set(replies.map(({ status }) => status))).toEqual(new Set([200, 409]))
  })

  it('finds a schema by id, GUID, version and content', async () => {
    const body = avroRecord('Found', 'a')
    const added = await registry.ok('POST /subjects/a%2F%C3%A9/versions?normalize=False', {
      ...body,
      metadata: null,
      ruleSet: null,
      id: -1,
    })
    expect(added).toMatchObject({ subject: 'a/é', version: 1, ...body })
    expect(await registry.ok(`GET /schemas/ids/${added.id}?subject=other`)).toEqual({ guid: added.guid, ...body })
    expect(await registry.ok(`GET /schemas/guids/${added.guid}`)).toMatchObject(body)
    expect(await registry.ok(`GET /schemas/ids/${added.id}/versions`)).toEqual([{ subject: 'a/é', version: 1 }])
    expect(await registry.ok('GET /subjects/a%2F%C3%A9/versions/latest/schema')).toEqual(JSON.parse(body.schema))
    expect(await registry.ok('POST /subjects/a%2F%C3%A9', { schema: JSON.stringify(JSON.parse(body.schema), null, 2) })).toEqual(added)
    expect(await registry.ok('POST /subjects/a%2F%C3%A9?normalize=true', body)).toEqual(added)
    expect(await registry.failure('POST /subjects/a%2F%C3%A9', avroRecord('Found', optional('a')))).toMatch(/^40403/)
  })

  it('recognizes a version that another registry has spelled differently', async () => {
    const id = await registry.register('spelling', avroRecord('shop.Order', 'a'))
    const schema = JSON.stringify({ fields: [{ type: { type: 'int' }, name: 'a' }], namespace: 'shop', name: 'Order', type: 'record' })
    for (const path of ['', '/versions']) expect(await registry.ok(`POST /subjects/spelling${path}`, { schema })).toMatchObject({ id })
  })

  it.each([
    ['NONE', []],
    ['BACKWARD', ['added']],
    ['BACKWARD_TRANSITIVE', ['added', 'late']],
    ['FORWARD', ['kept']],
    ['FORWARD_TRANSITIVE', ['kept', 'early']],
    ['FULL', ['added', 'kept']],
    ['FULL_TRANSITIVE', ['added', 'late', 'kept', 'early']],
  ])('refuses incompatible changes at level %s, and names the field', async (level, refused: string[]) => {
    const [early, late] = [optional('early'), optional('late')]
    await registry.ok(`PUT /config/${level}`, { compatibility: level })
    await registry.register(level, avroRecord('R', 'kept', 'early'))
    await registry.register(level, avroRecord('R', 'kept', early, late))
    const changes = { added: ['kept', early, 'added'], late: ['kept', early, 'late'], kept: [early, late], early: ['kept', late] }
    for (const [field, fields] of Object.entries(changes)) {
      const body = avroRecord('R', ...fields)
      const isAccepted = !refused.includes(field)
      expect(await registry.ok(`POST /compatibility/subjects/${level}/versions`, body), field).toEqual({ is_compatible: isAccepted })
      expect(await registry.failure(`POST /subjects/${level}/versions`, body)).toMatch(
        isAccepted ? /^ok$/ : new RegExp(`^409 .*${field}: `),
      )
      if (isAccepted) await registry.ok(`DELETE /subjects/${level}/versions/latest`)
    }
  })

  it('keeps a soft-deleted schema readable, and returns an erased id only to the same schema', async () => {
    const id = await registry.register('gone', avroRecord('Gone'))
    expect(await registry.failure('DELETE /subjects/gone?permanent=true')).toMatch(/^40405/)
    expect(await registry.ok('DELETE /subjects/gone')).toEqual([1])
    expect(await registry.failure('DELETE /subjects/gone/versions/1')).toMatch(/^40406/)
    expect(await registry.failure('GET /subjects/gone/versions/1')).toMatch(/^40401/)
    expect(await registry.ok('GET /subjects/gone/versions/1?deleted=true')).toMatchObject({ id, deleted: true })
    expect(await registry.ok(`GET /schemas/ids/${id}`)).toMatchObject(avroRecord('Gone'))
    await registry.ok('DELETE /subjects/gone?permanent=true')
    expect(await registry.failure(`GET /schemas/ids/${id}`)).toMatch(/^40403 .*permanently deleted/)
    expect(await registry.register('gone', avroRecord('Other'))).toBeGreaterThan(id)
    expect(await registry.register('back', avroRecord('Gone'))).toBe(id)
  })

  it('protects referenced versions, and gives a new id to a schema whose reference was replaced', async () => {
    expect(await registry.failure('POST /subjects/Outer/versions', avroWrapper('Outer', 'Inner'))).toMatch(/^42201 .*'Inner'/)
    await registry.register('Inner', avroRecord('Inner', 'a'))
    const id = await registry.register('Outer', avroWrapper('Outer', 'Inner', -1))
    expect(await registry.ok('GET /subjects/Inner/versions/1/referencedby')).toEqual([id])
    expect(await registry.failure('DELETE /subjects/Inner')).toMatch(/^42206/)
    await registry.ok('DELETE /subjects/Outer')
    await expect(registry.erase('Inner')).rejects.toThrow(/permanent.*42206/)
    for (const subject of ['Outer', 'Inner']) await registry.ok(`DELETE /subjects/${subject}?permanent=true`)
    await registry.register('Inner', avroRecord('Inner', 'b'))
    expect(await registry.register('Outer', avroWrapper('Outer', 'Inner'))).not.toBe(id)
  })

  it('imports ids, versions and GUIDs, unless they name or have named another schema', async () => {
    const [route, body] = ['POST /subjects/imported/versions', { ...avroRecord('Imported'), id: 5000, version: 7, guid: GUID }]
    expect(await registry.failure(route, body)).toMatch(/^42205 .*not in IMPORT mode/)
    await registry.ok('PUT /mode/imported', { mode: 'IMPORT' })
    expect([await registry.ok(route, body), await registry.ok(route, body)]).toMatchObject([body, body])
    expect(await registry.failure(route, { ...avroRecord('Clash'), id: 4000, version: 7 })).toMatch(/^42205 Version 7/)
    await registry.erase('imported')
    expect(await registry.failure(route, { ...avroRecord('Clash'), id: 5000 })).toMatch(/^42205 The id 5000/)
    expect(await registry.failure(route, { ...avroRecord('Clash'), id: 4000, guid: GUID })).toMatch(/^42205 The GUID/)
    expect(await registry.register('later', avroRecord('Later'))).toBe(5001)
  })

  it('still returns the id of an existing version in READONLY mode', async () => {
    const id = await registry.register('frozen', avroRecord('Frozen'))
    await registry.ok('PUT /mode/frozen', { mode: 'READONLY' })
    expect(await registry.register('frozen', avroRecord('Frozen'))).toBe(id)
    expect(await registry.failure('POST /subjects/frozen/versions', avroRecord('Frozen', optional('a')))).toMatch(/^42205/)
    expect(await registry.failure('DELETE /subjects/frozen')).toMatch(/^42205/)
  })

  it.each([
    ['GET /associations/resources/-/orders', /^404 /, undefined],
    ['PATCH /subjects', /^405 /, undefined],
    ['GET /subjects/%ff/versions', /^400 .*percent/, undefined],
    ['GET /subjects/a%00/versions', /^42208/, undefined],
    ['GET /subjects/:.eu:a/versions', /^42208 .*context/, undefined],
    ['GET /subjects/a/versions/0', /^42202/, undefined],
    ['GET /subjects?deleted=yes', /^400 .*deleted/, undefined],
    ['GET /config/none', /^40408/, undefined],
    ['PUT /config/bad', /^42203/, { compatibility: 'SIDEWAYS' }],
    ['POST /subjects/bad/versions', /^400 .*not JSON/, '{'],
    ['POST /subjects/bad/versions', /^42201 .*nothing/, { schema: '"nothing"' }],
    ['POST /subjects/bad/versions', /^422 .*ruleSet/, { schema: '"int"', ruleSet: { domainRules: [{ type: 'ENCRYPT' }] } }],
    ['POST /subjects/bad/versions', /^42208 .*500 bytes/, avroWrapper('A', 'b'.repeat(501))],
    ['POST /subjects/bad/versions', /^42201 .*256/, { schema: '['.repeat(100_000) }],
    ['POST /subjects/bad/versions', /^42201 .*1048576/, avroRecord('a'.repeat(2 ** 20))],
    ['POST /subjects/bad/versions', /^413 /, avroRecord('a'.repeat(2 ** 22))],
  ])('refuses %s with %s', async (route, expected, body) => {
    expect(await registry.failure(route, body)).toMatch(expected)
  })

  it.runIf(isSecured)('authorizes each subject, also behind an id or a reference', async () => {
    const secret = await registry.register('Secret', avroRecord('Secret'))
    const { headers } = await cluster.createUser('team', [{ operation: 'all', subject: 'own' }])
    const team = new TestRegistry(cluster.url(''), headers)
    const id = await team.register('own', avroRecord('Own'))
    expect(await team.ok('GET /subjects')).toEqual(['own'])
    expect(await team.ok('GET /schemas')).toMatchObject([{ id }])
    expect(await team.failure(`GET /schemas/ids/${secret}`)).toMatch(/^403 (?!.*Secret)/)
    for (const route of ['GET /subjects/Secret/versions', 'GET /subjects/Secret/versions/1', 'DELETE /subjects/Secret', 'DELETE /config'])
      expect(await team.failure(route), route).toMatch(/^403 /)
    for (const route of ['POST /subjects/Secret', 'POST /subjects/Secret/versions', 'POST /subjects/own/versions', 'PUT /mode/own'])
      expect(await team.failure(route, { ...avroWrapper('Own', 'Secret'), mode: 'IMPORT' }), route).toMatch(/^403 /)
    expect(await team.failure(`GET /schemas/ids/${id}`)).toBe('ok')
    await cluster.admin.admin.rules.remove([{ user: 'team' }])
    await cluster.untilInSync()
    expect(await team.failure(`GET /schemas/ids/${id}`)).toMatch(/^403 /)
    expect(await new TestRegistry(cluster.url('')).failure('GET /subjects')).toMatch(/^401 /)
  })

  it('returns the same contents while it loads after a restart', async () => {
    const contents = () => Promise.all(['/schemas?deleted=true', '/config/FULL', '/mode/frozen'].map((path) => registry.ok(`GET ${path}`)))
    const before = await contents()
    await cluster.restart()
    expect(await contents()).toEqual(before)
    expect(await registry.failure('DELETE /subjects/Inner')).toMatch(/^42206/)
  })
})

it('warns before limits.schema_bytes, refuses beyond it, and has room again after a permanent deletion', async () => {
  const cluster = await OPEN_NODE.deploy({ limits: { schemaBytesMax: 10_000 } })
  const registry = new TestRegistry(cluster.url(''))
  await registry.register('a', avroRecord('a'.repeat(7000)))
  expect(await (await cluster.fetch('/healthz')).text()).toMatch(/limits.schema_bytes is 80% used/)
  expect(await registry.failure('POST /subjects/b/versions', avroRecord('b'.repeat(7000)))).toMatch(/^42205 .*limits.schema_bytes/)
  await registry.erase('a')
  expect(await registry.failure('POST /subjects/b/versions', avroRecord('b'.repeat(7000)))).toBe('ok')
})

it('refuses new schemas once the highest id is in use', async () => {
  const registry = new TestRegistry((await OPEN_NODE.deploy()).url(''))
  await registry.ok('PUT /mode/last', { mode: 'IMPORT' })
  await registry.register('last', { ...avroRecord('Last'), id: 2 ** 31 - 1 })
  expect(await registry.failure('POST /subjects/b/versions', avroRecord('B'))).toMatch(/^42205 The highest schema id/)
})

it("leaves an application's topic alone if it was named __schemas before the name was reserved", async () => {
  const cluster = await OPEN_NODE.deploy()
  const reserved = INTERNAL_TOPICS as Map<string, unknown>
  const configs = reserved.get(SCHEMAS_TOPIC)
  reserved.delete(SCHEMAS_TOPIC)
  await cluster.createTopic(SCHEMAS_TOPIC, { partitions: 1 }).finally(() => reserved.set(SCHEMAS_TOPIC, configs))
  const registry = new TestRegistry(cluster.url(''))
  expect(await registry.failure('POST /subjects/a/versions', avroRecord('A'))).toMatch(/^42205 .*__schemas/)
  expect(await cluster.tm.producer().send(SCHEMAS_TOPIC, { value: 'own' })).toMatchObject({ offset: 0n })
  await cluster.tm.admin.deleteTopic(SCHEMAS_TOPIC)
  expect(await registry.register('a', avroRecord('A'))).toBe(1)
})
