/** Routing with many keys and bindings, and while the bindings change. */
import { describe, expect, it, vi } from 'vitest'
import { storedArguments } from '../../../broker/exchanges/fields.ts'
import { textField } from '../../../broker/exchanges/operations/text-fields.ts'
import { route } from '../../../broker/exchanges/routing.ts'
import { EMPTY_IMAGE, type MetadataImage } from '../../../controller/metadata/image.ts'
import { applyTopology, type TopologyEntry } from '../../../controller/metadata/topology.ts'

const NONE = Buffer.alloc(0)
const QUEUES = ['q0', 'q1', 'q2']
const times = <Item>(count: number, make: (at: number) => Item): Item[] => Array.from({ length: count }, (_, at) => make(at))

function changed(image: MetadataImage, entries: readonly TopologyEntry[], removed = false): MetadataImage {
  return { ...image, topology: entries.reduce((topology, entry) => applyTopology(topology, { entry, removed }), image.topology) }
}

function named(name: string) {
  return { resource: name, virtualHost: '/', name, durable: true, autoDelete: false, arguments: NONE }
}

function exchange(name: string, type: string, table: Buffer = NONE): TopologyEntry {
  return { $case: 'exchange', value: { ...named(name), type, internal: false, arguments: table } }
}

function binding(source: string, destination: string, routingKey: string): Extract<TopologyEntry, { $case: 'binding' }> {
  return { $case: 'binding', value: { source, destination, toExchange: !QUEUES.includes(destination), routingKey, arguments: NONE } }
}

const BASE = changed(
  { ...EMPTY_IMAGE, topicNamesById: new Map(QUEUES.map((name) => [name, name])) as never },
  QUEUES.map((id) => ({ $case: 'queue', value: { ...named(id), id, node: undefined, session: '', owner: '', ownerHost: '' } })),
)

function reached(image: MetadataImage, source: string, keys: readonly string[], check = (): void => {}): string[] {
  return Array.from(route(image, '/', source, keys, undefined, { check }).keys(), ({ name }) => name).sort()
}

/** Bindings that count how often routing reads them. */
function watched(entries: readonly ReturnType<typeof binding>[]) {
  const reads = { count: 0 }
  const get = (target: object, name: string): unknown => {
    if (++reads.count > 1_000_000) throw new Error('routing reads the bindings too often')
    return Reflect.get(target, name)
  }
  return { reads, entries: entries.map(({ $case, value }) => ({ $case, value: new Proxy<typeof value>(value, { get }) })) }
}

describe.each([
  ['fanout', 'a'],
  ['headers', 'a'],
  ['direct', 'a'],
  ['topic', '#'],
  ['topic', '*.#'],
])('a %s exchange with the binding key %s', (type, key) => {
  it('visits a binding once, however many keys match it', () => {
    const names = times(1000, (at) => `e${at}`)
    const { reads, entries } = watched(names.flatMap((name) => [binding('in', name, key), binding(name, 'q0', 'a')]))
    const image = changed(BASE, [exchange('in', type), ...names.map((name) => exchange(name, 'direct')), ...entries])
    reads.count = 0
    expect(reached(image, 'in', [...times(5000, () => 'a'), ...times(5000, String)])).toEqual(['q0'])
    expect(reads.count).toBeLessThan(10 * entries.length)
  })
})

it('matches many keys against many patterns', () => {
  const patterns = times(3000, (at) => binding('amq.topic', `q${at % 3}`, `*.order.${at}.#`))
  const keys = times(10_000, (at) => `eu.order.${3 * at + 1}`)
  expect(reached(changed(BASE, patterns), 'amq.topic', keys)).toEqual(['q1'])
})

it('refuses keys that take too long, but never the routing key alone', () => {
  const words = (at: number): string => at.toString(2).replaceAll('0', '*.').replaceAll('1', '#.')
  const patterns = times(4000, (at) => binding('amq.topic', 'q0', `${words(at)}a`))
  const image = changed(BASE, patterns)
  const many = times(10_000, (at) => `a.${at}`)
  expect(() => reached(image, 'amq.topic', many)).toThrow('CC and BCC keys')
  expect(reached(image, 'amq.topic', [`${'a.'.repeat(127)}a`])).toEqual(['q0'])
})

it.each(['amq.direct', 'amq.topic'])('indexes only the changed bindings of %s', (source) => {
  const { reads, entries } = watched(times(2000, (at) => binding(source, 'q0', `${at}.*`)))
  const before = changed(BASE, entries)
  expect(reached(before, source, ['7.*'])).toEqual(['q0'])
  const after = changed(changed(before, [binding(source, 'q1', '7.*')]), entries.slice(7, 8), true)
  reads.count = 0
  expect(reached(after, source, ['7.*'])).toEqual(['q1'])
  expect(reads.count).toBeLessThan(10)
})

it('agrees with a regular expression after every change, also for an older version', () => {
  const sequences = (words: readonly string[], length: number): string[][] =>
    length === 0 ? [[]] : [[], ...sequences(words, length - 1).flatMap((rest) => words.map((word) => [word, ...rest]))]
  const patterns = sequences(['a', 'b', '*', '#'], 3)
  const keys = sequences(['a', 'b', '', '*'], 3).filter((words) => words.length !== 1 || words[0] !== '')
  const expressions = patterns.map(
    (words) => new RegExp(`^${words.map((word) => ({ '*': '/[^/]*', '#': '(/.*)?' })[word] ?? `/${word}`).join('')}$`),
  )
  const entryOf = (at: number) => binding('amq.topic', `q${at % 3}`, patterns[at]?.join('.') as string)
  const versions = [{ image: BASE, bound: new Set<number>() }]
  for (let step = 0; step < 2 * patterns.length; step++) {
    const { image, bound } = versions[step] as (typeof versions)[0]
    const at = (step * 37) % patterns.length
    versions.push({ image: changed(image, [entryOf(at)], bound.has(at)), bound: bound.symmetricDifference(new Set([at])) })
  }
  for (const { image, bound } of [...versions, ...versions.toReversed()]) {
    const expected = (words: readonly string[]): string[] => {
      const path = words.map((word) => `/${word}`).join('')
      return QUEUES.filter((_, queue) => bound.values().some((at) => at % 3 === queue && expressions[at]?.test(path)))
    }
    expect(keys.map((words) => reached(image, 'amq.topic', [words.join('.')]))).toEqual(keys.map(expected))
  }
})

it('authorizes each key that reaches the default exchange, except for a reply address', () => {
  const image = changed(BASE, [
    exchange('in', 'direct', storedArguments(new Map([['alternate-exchange', textField('')]]))),
    binding('in', 'q1', 'bound'),
  ])
  const check = vi.fn<() => void>()
  expect(reached(image, 'in', ['bound'], check)).toEqual(['q1'])
  expect(reached(image, '', ['q0', 'missing', 'amq.rabbitmq.reply-to.1.a'], check)).toEqual(['q0'])
  // The second one is cached.
  for (const _ of [1, 2]) expect(reached(image, 'in', ['q2'], check)).toEqual(['q2'])
  expect(check.mock.calls).toEqual(['q0', 'missing', 'q2', 'q2'].map((name) => ['write', 'topic', name]))
})
