import { expect, it } from 'vitest'
import { YamlFile } from '../../cli/declarative/yaml-file.ts'
import { formatJson, formatYaml } from '../../cli/declarative/yaml-output.ts'
import { readConfiguration } from '../../client/admin/declarative/desired-state.ts'
import { fc } from '../support/properties.ts'

async function problemsOf(text: string): Promise<string> {
  const file = new YamlFile(text)
  const found = file.value === undefined ? [] : (await readConfiguration(file.value)).root.problems.map((problem) => file.locate(problem))
  return [...file.problems, ...found].map(({ line, column, message }) => `${line}:${column}: ${message}`).join('\n')
}

const schedule = (fields: string): string => `schedules:\n  s: { cron: '@daily', to: t, ${fields} }`

it.for([
  ['', '1:1: the file is empty'],
  ['# comment\n---\n', '1:1: the file is empty'],
  ['- a', '1:1: expected a mapping, got a list'],
  ['topics: {}\n---\nacls: []', '3:1: the file has more than one YAML document'],
  ['topics:\n\ta: {}', '2:1: invalid YAML: tab characters'],
  ['topics:\n  a:\u00a0{}\n  b: {}', 'no-break space'],
  ['topics:\n  a: {}\n  a: {}', '3:3: topics.a: duplicate key; the first is in line 2'],
  ['rules: []', '1:1: rules: unknown field; did you mean acls?'],
  ['topics:\n  a: { partitons: 1 }', '2:8: topics.a.partitons: unknown topic setting; did you mean partitions?'],
  ['topics:\n  a: null', '2:3: topics.a: expected a mapping, got null'],
  ['topics:\n  a: { partitions: 1e3 }', 'expected a whole number of 1 or more, got 1e3'],
  ['topics:\n  a: { partitions: 010 }', '2:8: topics.a.partitions: 010 is ambiguous'],
  ['topics:\n  a:\n    retention:', '3:5: topics.a.retention: the value is missing'],
  ['topics:\n  a: { retention: 7 }', '7 has no unit'],
  ['topics:\n  a: { retention: 0 }', '0 is ambiguous'],
  ['topics:\n  a: { retention: 1d, retention.ms: 2d }', 'retention.ms is set twice'],
  ['topics:\n  a: { segment.bytes: big }', 'segment.bytes is "big", expected a size'],
  ['topics: [a.b, a_b]', '1:15: topics[1]: topic name a_b differs from a.b'],
  ['topics: [__audit]', 'internal topic'],
  ['topics: !!set { a }', '1:9: invalid YAML: unsupported tag'],
  ['topics: [!hunter2 a]', /^(?!.*hunter2).*starts with ! in quotes/s],
  ['topics: [!hunter!2 a]', /^(?!.*hunter).*starts with ! in quotes/s],
  ['topics: [\n  a\n]', '3:1: invalid YAML: deficient indentation; indent this line more than its key'],
  ['topics:\n  - a-b\n  # - c\n  -\n  - d', '4:3: topics[1]: the value is missing'],
  ['topics:\n  "a": { "partitons": 1 }', '2:10: topics.a.partitons: unknown'],
  ['acls:\n  - { user: a, operation: read, topic: t, denied: no }', 'acls[0].denied: expected true or false, got the string "no"'],
  ['acls:\n  - user: *\n', 'in quotes'],
  ['acls:\n  - { user: a, operation: read, topic: *.x }', 'no anchor is named ".x"'],
  ['acls:\n  - { user: 123, operation: raed, topic: t, group: g }', /put it in quotes\n.*did you mean read\?\n.*exactly one of/],
  ['quotas:\n  - { user: a, produce: 1 }\n  - { user: a, consume: 1 }', '3:5: quotas[1]: the quota of user a is listed twice'],
  ['schedules:\n  s:\n    cron: */5 * * * *', 'in quotes'],
  [schedule('value: { country: NO }'), 'NO is ambiguous'],
  [schedule('value: .inf'), '.inf is ambiguous'],
  [schedule('key: k'), '2:3: schedules.s.value: this field is required'],
  ["routes:\n  r: { from: a, to: b, filter: [key=a, 'key == b'] }", '2:40: routes.r.filter[1]: invalid filter condition'],
  ['webhooks:\n  w: { topic: a, url: example.com }', '2:18: webhooks.w.url: expected a URL'],
  ['x-a: &a { partitons: 1 }\ntopics:\n  t: { <<: *a }', '1:11: topics.t.partitons: unknown'],
  ['x-a: &a [*a]', 'contains itself'],
  ['```yaml\ntopics: [a]\n```', 'remove the Markdown code fence'],
  ['// exported\n{ "topics": ["a"] }', 'a comment starts with #'],
  ['{}\n# comment\n]\nhunter2', /^(?!.*hunter2).*3:1: invalid YAML/s],
  ['topics: &a { t: { partitons: 1 }, <<: *a }', 'contains itself'],
  ['topics:\n  a: { partitions: "010" }', 'expected a whole number'],
  [`topics:\n  a: { partitions: \${COUNT} }`, 'placeholder, which is not expanded'],
] as const)('refuses %j', async ([text, problem]) => {
  expect(await problemsOf(text)).toMatch(problem)
})

it('refuses aliases that expand exponentially', async () => {
  const levels = Array.from({ length: 12 }, (_, at) => `x-${at + 1}: &a${at + 1} [${Array(9).fill(`*a${at}`).join(', ')}]`)
  expect(await problemsOf(['x-0: &a0 x', ...levels].join('\n'))).toContain('aliases expand to more than')
})

it('resolves anchors and merge keys, and keeps names as text', () => {
  const text = 'x-a: &a { partitions: 2, retention: 1d }\ntopics:\n  0123: { partitions: 3, <<: *a }\n  null: *a\n  no:\n'
  const topics = { '0123': { partitions: 3, retention: '1d' }, null: { partitions: 2, retention: '1d' }, no: {} }
  expect(new YamlFile(text)).toMatchObject({ problems: [], value: { topics } })
})

it('accepts the unambiguous spellings of other tools', async () => {
  const file = new YamlFile(`
topics:
  a: { partitions: "6", retention: { age: 1y, bytes: 10Gi }, segment.ms: 6.048e+08, flush.ms: 1e+06, cleanup.policy: [compact, delete] }
acls:
  - { user: a, operation: [READ, DESCRIBE_CONFIGS, AlterConfigs], topic: a, denied: "false" }`)
  const { root, topics, acls } = await readConfiguration(file.value)
  expect([file.problems, root.problems, topics[0]?.partitions]).toEqual([[], [], 6])
  const texts = Array.from(topics[0]?.settings.values() ?? [], ({ text }) => text)
  expect(texts).toEqual(['1y', '10Gi', '604800000', '1000000', 'compact,delete'])
  expect(acls.map(({ operation }) => operation)).toEqual(['read', 'describe-configs', 'alter-configs'])
})

it('reads 6.0 as a whole number, except in a version', async () => {
  const file = new YamlFile('topics: { a: { partitions: 6.0, min.insync.replicas: 2.0, message.format.version: 3.0 } }')
  const [topic] = (await readConfiguration(file.value)).topics
  expect([topic?.partitions, ...Array.from(topic?.settings.values() ?? [], ({ text }) => text)]).toEqual([6, '2', '3.0'])
})

it('keeps the exact numbers of a schedule', async () => {
  const { schedules } = await readConfiguration(
    new YamlFile(schedule('value: [12345678901234567890, 19.90, 1e3, -0, 1e999, !!str 1]')).value,
  )
  expect(schedules[0]?.value?.toString()).toBe('[12345678901234567890,19.90,1e3,-0,1e999,"1"]')
})

it('exports any text as ASCII that is read back unchanged', async () => {
  const traps = fc.constantFrom('no', '0123', '1e3', '*', '<<', '', 'null', '~', '__proto__', ' a', 'a\r\n', '\u0085', '\ufeff', '# x')
  const unit = fc.constantFrom('\0', '\t', '\n', '\r', ' ', '"', '\\', '\x7f', '\xa0', 'ü', '\u2028', '\uffff', '😀')
  const text = fc.oneof(traps, fc.string(), fc.string({ unit }))
  const roundTrip = fc.property(text, text, (name, value) => {
    const configuration = { schedules: { [name]: { cron: value, to: 't', value, headers: { [name]: value } } } }
    const exported = { configuration, omitted: [name] }
    for (const output of [formatYaml(exported), formatJson(exported, 2)]) {
      expect(output).toMatch(/^[\n -~]*$/)
      const file = new YamlFile(output)
      expect([file.problems, JSON.stringify(file.value)]).toEqual([[], JSON.stringify(configuration)])
    }
  })
  await fc.assert(roundTrip, { seed: 46, numRuns: 80 })
})
