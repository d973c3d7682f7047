/** Large configuration files: positions, memory and limits. */
import { execFile } from 'node:child_process'
import { promisify } from 'node:util'
import { expect, it } from 'vitest'
import { YamlFile } from '../../cli/declarative/yaml-file.ts'
import { readConfiguration } from '../../client/admin/declarative/desired-state.ts'
import { SECTION_LIMITS } from '../../client/admin/declarative/limits.ts'
import { ACCESS_ENTRIES_MAX } from '../../controller/metadata/access.ts'
import { ROUTES_MAX } from '../../controller/metadata/routes.ts'
import { CLUSTER_PARTITIONS_MAX } from '../../controller/metadata/topics.ts'
import { WEBHOOKS_MAX } from '../../controller/metadata/webhooks.ts'

const list = <T>(length: number, item: (at: number) => T): T[] => Array.from({ length }, (_, at) => item(at))

it('resolves anchors, finds duplicates and locates problems in a long file', () => {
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

it('stops at deep nesting, at the first syntax error, and before too many values', () => {
  expect(new YamlFile('['.repeat(1_000_000)).problems).toMatchObject([{ message: 'the file is nested more than 100 levels deep' }])
  expect(new YamlFile(`acls:\n${'  - { a: [b c: d: e }\n'.repeat(100_000)}`).problems).toMatchObject([{ line: 2 }])
  expect(new YamlFile(`[${'1,'.repeat(30_000_000)}]`).problems).toMatchObject([{ message: expect.stringContaining('too many values') }])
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
