/** Large configuration files: parsing in parts, and the limits. */
import { execFile } from 'node:child_process'
import { promisify } from 'node:util'
import { expect, it } from 'vitest'
import { stringify } from 'yaml'
import { YamlFile } from '../../cli/declarative/yaml-file.ts'
import { YamlTree } from '../../cli/declarative/yaml-tree.ts'
import { readConfiguration } from '../../client/admin/declarative/desired-state.ts'
import { SECTION_LIMITS } from '../../client/admin/declarative/limits.ts'
import { ACCESS_ENTRIES_MAX } from '../../controller/metadata/access.ts'
import { ROUTES_MAX } from '../../controller/metadata/routes.ts'
import { CLUSTER_PARTITIONS_MAX } from '../../controller/metadata/topics.ts'
import { WEBHOOKS_MAX } from '../../controller/metadata/webhooks.ts'
import { fc } from '../support/properties.ts'

const list = <T>(length: number, item: (at: number) => T): T[] => Array.from({ length }, (_, at) => item(at))

it('parsing in parts gives the same tree as parsing at once, and finds an error in the same files', async () => {
  const scalar = fc.constantFrom(1, 'a', 'a b', 'a\nb', '', null, '#')
  const collection = <T>(item: fc.Arbitrary<T>): fc.Arbitrary<unknown> =>
    fc.oneof(fc.array(item, { maxLength: 8 }), fc.dictionary(fc.stringMatching(/^[a-z]$/), item, { maxKeys: 8 }))
  const format = fc.constantFrom<(value: unknown) => string>(
    (value) => JSON.stringify(value),
    (value) => JSON.stringify(value, null, 2),
    (value) => stringify(value),
    (value) => stringify(value, { indentSeq: false }).replaceAll('\n', '\r\n'),
    (value) => stringify(value, { collectionStyle: 'flow' }),
  )
  const edit = fc.tuple(
    fc.nat(),
    fc.nat(1),
    fc.constantFrom('', ',', '\n', ' # c\n', '\n   # c\n', ' ', ': ', '- ', '&a ', '*a', ']', '? '),
  )
  const same = fc.property(
    collection(fc.oneof(scalar, collection(scalar))),
    format,
    fc.array(edit, { maxLength: 2 }),
    (value, write, edits) => {
      const text = edits.reduce((before, [at, cut, added]) => {
        const offset = at % (before.length + 1)
        return before.slice(0, offset) + added + before.slice(offset + cut)
      }, write(value))
      const [parts, whole] = [1, Number.POSITIVE_INFINITY].map((tokensPerFlush) => {
        const { roots, problems } = new YamlTree(text, () => {}, tokensPerFlush)
        return problems.length > 0 ? 'invalid' : roots
      })
      expect(parts, text).toEqual(whole)
    },
  )
  await fc.assert(same, { seed: 58, numRuns: 300 })
})

it('resolves anchors, finds duplicates and locates problems across parts', () => {
  const topics = list(1500, (at) => `  t${at}: { <<: *a }\n`).join('')
  const file = new YamlFile(`x-a: &a { partitions: 2 }\ntopics:\n${topics}  t0: {}\n`)
  expect(file.problems).toEqual([{ line: 1503, column: 3, message: 'topics.t0: duplicate key; the first is in line 3' }])
  expect(file.value).toMatchObject({ topics: { t1: { partitions: 2 }, t1499: { partitions: 2 } } })
  expect(file.locate({ path: ['topics', 't700'], message: '' })).toMatchObject({ line: 703, column: 3 })
})

it.for(['yaml', 'json'])('parses 15,000 ACLs in %s with a heap of 64 MiB', { timeout: 300_000 }, async (format) => {
  const program = `
    import { YamlFile } from ${JSON.stringify(new URL('../../cli/declarative/yaml-file.ts', import.meta.url).href)}
    const acls = Array.from({ length: 15000 }, (_, at) => JSON.stringify({ user: 'u' + at, operation: ['read', 'write'], topic: 't' }))
    const text = ${format === 'json'} ? '{"acls":[' + acls.join() + ']}' : 'acls:\\n- ' + acls.join('\\n- ')
    console.log(new YamlFile(text).value.acls.at(-1).user)`
  const { stdout } = await promisify(execFile)(process.execPath, ['--max-old-space-size=64', '--input-type=module', '-e', program])
  expect(stdout).toBe('u14999\n')
})

it('stops at deep nesting, and after many syntax errors', () => {
  expect(new YamlFile('['.repeat(1_000_000)).problems).toMatchObject([{ message: 'the file is nested more than 100 levels deep' }])
  expect(new YamlFile(`acls:\n${'  - { a: [b c: d: e }\n'.repeat(100_000)}`).problems.length).toBeLessThan(2000)
})

it('refuses more resources than a cluster can store', async () => {
  const entries = ACCESS_ENTRIES_MAX
  expect(SECTION_LIMITS).toEqual({
    topics: CLUSTER_PARTITIONS_MAX,
    acls: entries,
    quotas: entries,
    webhooks: WEBHOOKS_MAX,
    routes: ROUTES_MAX,
  })
  const operation = ['all', 'read', 'write', 'create', 'delete', 'alter', 'describe', 'describe-configs', 'alter-configs']
  const acls = list(Math.ceil((entries + 1) / operation.length), (at) => ({ user: `u${at}`, operation, topic: 't' }))
  const { root } = await readConfiguration({ topics: list(CLUSTER_PARTITIONS_MAX + 1, String), acls })
  expect(root.problems).toEqual([
    { path: ['topics'], message: 'the section has 100001 entries, but the limit is 100000' },
    { path: ['acls'], message: 'a cluster can store at most 200000 ACLs, and each operation counts as one' },
  ])
})

it.each([
  ['YAML', (names: string[]) => `topics: [a]\nroutes:\n${names.map((name) => `  ${name}: { from: a, to: b }\n`).join('')}`],
  ['JSON', (names: string[]) => `{"topics": ["a"],\n"routes": {${names.map((name) => `"${name}": {"from": "a", "to": "b"}`).join()}}}`],
])('stops parsing %s at a section that a cluster cannot store', (_, write) => {
  const names = list(5 * ROUTES_MAX, (at) => `r${at}`)
  expect(new YamlFile(`${write(names)}\n]`).problems).toEqual([
    { line: 2, column: 1, message: 'routes: the section has more than 1000 entries, but the limit is 1000' },
  ])
  expect(new YamlFile(write(names.slice(0, ROUTES_MAX))).problems).toEqual([])
})
