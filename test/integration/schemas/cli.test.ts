/** `tidemark schema` and `tidemark consume --decode`. A second node is the external registry. */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { beforeAll, describe, expect, it } from 'vitest'
import { framePrefix } from '../../../schemas/framing.ts'
import { NO_CONTEXTS, runCli } from '../../cli/support.ts'
import { avroRecord, avroWrapper, TestRegistry } from '../../support/registry.ts'
import { authority } from '../tls-support.ts'
import { type Deployment, OPEN_NODE, TOPOLOGIES } from '../topologies.ts'

const framed = (id: number, ...payload: number[]) => Buffer.concat([framePrefix(id), Buffer.from(payload)])
const LONG_MAX = [0xfe, ...Buffer.alloc(8, 0xff), 1]

describe.each(TOPOLOGIES)('$name', ({ deploy, isSecured }) => {
  let cluster: Deployment
  let registry: TestRegistry
  let cwd: string
  const save = (name: string, content: string | Buffer) => writeFileSync(join(cwd, name), content)
  const cli = (line: string, token = cluster.user?.token) => {
    const env = { ...NO_CONTEXTS, TIDEMARK_BOOTSTRAP: cluster.entry.address, ...(token && { TIDEMARK_TOKEN: token }) }
    return runCli([...line.split(' '), ...(isSecured ? ['--tls-ca', 'ca.pem'] : [])], { env, cwd })
  }
  beforeAll(async () => {
    cluster = await deploy({ shared: true })
    if (isSecured) await cluster.admin.admin.rules.add([{ user: 'app', operation: 'all', subject: '*' }])
    await cluster.untilInSync()
    registry = new TestRegistry(cluster.url(''), cluster.user?.headers)
    cwd = mkdtempSync(join(tmpdir(), 'tidemark-schemas-'))
    save('ca.pem', authority.cert)
    return () => cluster.close().finally(() => rmSync(cwd, { recursive: true }))
  })

  it('decodes with another registry, and imports it repeatedly with its ids, deletions and levels', async () => {
    const url = (await OPEN_NODE.deploy()).url('')
    const source = new TestRegistry(url)
    await source.ok('PUT /config/Z', { compatibility: 'NONE' })
    for (const field of ['a', 'b', 'c']) await source.register('Z', avroRecord('Z', field))
    await source.register('A', avroWrapper('A', 'Z', 2))
    await source.erase('Z/versions/1')
    for (const path of ['A', 'Z/versions/2']) await source.ok(`DELETE /subjects/${path}`)
    await cluster.createTopic('moved', { partitions: 1 })
    await cluster.tm.producer().send('moved', { value: framed(4, 2) })
    expect(await cli(`consume moved -e --decode --registry ${url}`)).toMatchObject({ code: 0, stdout: '{"inner":{"b":1}}\n' })
    expect(JSON.parse((await cli(`schema import ${url} -o json`)).stdout)).toEqual({ subjects: 2, versions: 3, failures: [] })
    for (const route of ['GET /schemas?deleted=true', 'GET /config/Z']) expect(await registry.ok(route)).toEqual(await source.ok(route))

    // Both registries stay in use.
    expect(await registry.register('both', avroRecord('Here'))).toBeGreaterThan(100_000)
    await source.register('both', avroRecord('There'))
    const id = await source.register('late', avroRecord('Late'))
    const again = await cli(`schema import ${url}`)
    expect(again).toMatchObject({ code: 1, stderr: expect.stringMatching(/not imported: both version 1 \(id 5\).*\n.*1 failure/) })
    expect(await registry.ok('GET /subjects/late/versions/1')).toMatchObject({ id })
    if (!isSecured) return
    const { token } = await cluster.createUser('writer', [{ operation: 'all', subject: '*' }])
    expect((await cli(`schema import ${url}`, token)).stderr).toContain('CLUSTER_AUTHORIZATION_FAILED')
  })

  it('registers, checks, lists and shows schemas', async () => {
    await registry.register('shop.Money', avroRecord('Money', 'cents'))
    const fields = '[{"name":"total","type":"Money"},\r\n{"name":"n","type":"long","default":9007199254740993}]'
    save('v1.avsc', Buffer.from(`\ufeff{"type":"record","name":"Order","fields":${fields}}\r\n`, 'utf16le'))
    save('v2.json', avroRecord('Order', 'added').schema)
    expect((await cli('schema register shop.orders v1.avsc --reference Money=shop.Money')).stdout).toMatch(/version +1\nid +\d+/)
    const shown = await cli('schema show shop.orders')
    expect(shown).toMatchObject({
      stdout: expect.stringContaining('"default": 9007199254740993\n'),
      stderr: expect.stringContaining('Money=shop.Money:1'),
    })
    save('shown.avsc', shown.stdout)
    expect(await cli('schema check shop.orders shown.avsc --reference Money=shop.Money:1')).toMatchObject({ code: 0, stderr: '' })
    expect(await cli('schema check shop.orders v2.json')).toMatchObject({ code: 2, stderr: expect.stringContaining('--type avro') })
    expect(await cli('schema check shop.orders v2.json --type avro')).toMatchObject({ code: 1, stdout: expect.stringContaining('added: ') })
    save('body.json', JSON.stringify(avroRecord('Order')))
    expect(await cli('schema register body body.json')).toMatchObject({ code: 2, stderr: expect.stringContaining('no keyword') })
    expect((await cli('schema list shop.')).stdout).toMatch(/type\nshop.Money +1 +\d+ +AVRO\nshop.orders +1 .*\n$/)
  })

  it('prints exact numbers, leaves other bytes alone, and never filters past an unknown id', async () => {
    const id = await registry.register('counts', avroRecord('Count', { name: 'n', type: 'long' }))
    await cluster.createTopic('counts', { partitions: 1 })
    const values = [framed(id, ...LONG_MAX), 'text', framed(id, 2), framed(77, 2), framed(id, 2)]
    await cluster.tm.producer().send(
      'counts',
      values.map((value) => ({ key: framed(id, 4), value })),
    )
    const { stdout, stderr } = await cli('consume counts -e --decode -J')
    expect(stdout).toContain('"key":{"n":2},"value":{"n":9223372036854775807}}\n')
    const valueSchema = { id, type: 'AVRO' }
    const unknown = { valueSchema: { id: 77, error: { code: 'UNKNOWN_SCHEMA' } } }
    expect(
      stdout
        .trim()
        .split('\n')
        .map((line) => JSON.parse(line)),
    ).toMatchObject([{ valueSchema }, { value: 'text' }, {}, unknown, {}])
    expect(stderr).toMatch(/^warning: .*offset 3 .*UNKNOWN_SCHEMA/)
    const filtered = () => cli('consume counts -g g --offset start --filter value.n=1 -n 1 -f %o')
    expect(await filtered()).toMatchObject({ code: 0, stdout: '2' })
    expect(await filtered()).toMatchObject({ code: 3, stdout: '', stderr: expect.stringMatching(/offset 3 .*UNKNOWN_SCHEMA/) })
    await registry.ok('POST /subjects/found/versions?importUpTo=77', { ...avroRecord('Found', 'n'), id: 77 })
    expect(await filtered()).toMatchObject({ code: 0, stdout: '3' })
  })
})
