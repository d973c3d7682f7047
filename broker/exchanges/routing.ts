/** Finds the queues that a message reaches. Pure. */
import type { MetadataImage } from '../../controller/metadata/image.ts'
import { type Exchange, findExchange, findQueue } from '../../controller/metadata/topology-lookup.ts'
import { DELAY_MAX_MS } from '../../protocol/delays.ts'
import type { StoredBinding, StoredQueue } from '../../protocol/gen/tidemark/v1/topology.ts'
import { DELAYED_TYPE } from './arguments.ts'
import { argumentsOf, isSameField, itemsOf, scalarText } from './fields.ts'
import { textOf } from './operations/text-fields.ts'
import type { FieldTable, FieldValue } from './message.ts'
import { resourceOf } from './names.ts'

type Headers = FieldTable | undefined
type Bindings = ReadonlyMap<string, StoredBinding>
type Matcher = (key: string, headers: Headers) => readonly StoredBinding[]

/** The bindings of an exchange are immutable, so a change replaces the key. */
const MATCHERS = new WeakMap<Bindings, Matcher>()

interface Route {
  readonly virtualHost: string
  readonly exchange: string
  readonly key: string
  readonly queues: ReadonlyMap<StoredQueue, number>
}

/** The route of the last message without headers. Consecutive messages usually share it. */
const LAST_ROUTES = new WeakMap<MetadataImage, Route>()

/** Returns each queue once, with the delay of the message in milliseconds. */
export function route(
  image: MetadataImage,
  virtualHost: string,
  exchange: string,
  keys: readonly string[],
  headers: Headers,
): Route['queues'] {
  const [key] = keys
  if (key === undefined || keys.length > 1 || (headers?.size ?? 0) > 0) return findQueues(image, virtualHost, exchange, keys, headers)
  const last = LAST_ROUTES.get(image)
  if (last?.key === key && last.exchange === exchange && last.virtualHost === virtualHost) return last.queues
  const queues = findQueues(image, virtualHost, exchange, keys, headers)
  LAST_ROUTES.set(image, { virtualHost, exchange, key, queues })
  return queues
}

function findQueues(
  image: MetadataImage,
  virtualHost: string,
  exchange: string,
  keys: readonly string[],
  headers: Headers,
): Route['queues'] {
  const queues = new Map<StoredQueue, number>()
  const reach = (resource: string, delayMs: number): void => {
    const queue = findQueue(image, resource)
    if (queue !== undefined && !queues.has(queue)) queues.set(queue, delayMs)
  }
  // The loop also visits the exchanges that it adds, each once.
  const visited = new Map<string, number>().set(resourceOf(virtualHost, exchange), 0)
  for (const [resource, earlierMs] of visited) {
    const found = resource === '' ? undefined : findExchange(image, resource)
    if (found === undefined) {
      if (resource === resourceOf(virtualHost, '')) for (const key of keys) reach(resourceOf(virtualHost, key), earlierMs)
      continue
    }
    const delayMs = found.type === DELAYED_TYPE ? delayOf(headers) : earlierMs
    const bindings = image.topology.bindingsFrom.get(resource)
    const matches = bindings === undefined ? [] : keys.flatMap((key) => matcherOf(found, bindings)(key, headers))
    for (const { destination, toExchange } of matches) {
      if (toExchange) visited.set(destination, delayMs)
      else reach(destination, delayMs)
    }
    const alternate = matches.length === 0 ? textOf(argumentsOf(found).get('alternate-exchange')) : undefined
    if (alternate !== undefined) visited.set(resourceOf(virtualHost, alternate), delayMs)
  }
  return queues
}

/** The routing key, followed by those of the `CC` and `BCC` headers. */
export function routingKeysOf(routingKey: string, headers: Headers): string[] {
  const keys = [routingKey]
  for (const name of ['CC', 'BCC']) for (const item of itemsOf(headers?.get(name))) if (item.type === 'S') keys.push(item.value.toString())
  return keys
}

export function routingTypeOf(exchange: Exchange): string | undefined {
  return exchange.type === DELAYED_TYPE ? textOf(argumentsOf(exchange).get('x-delayed-type')) : exchange.type
}

function delayOf(headers: Headers): number {
  const delayMs = Math.trunc(Number(scalarText(headers?.get('x-delay'))))
  return delayMs > 0 ? Math.min(delayMs, DELAY_MAX_MS) : 0
}

function matcherOf(exchange: Exchange, bindings: Bindings): Matcher {
  let matcher = MATCHERS.get(bindings)
  if (matcher === undefined) {
    matcher = compile(routingTypeOf(exchange), [...bindings.values()])
    MATCHERS.set(bindings, matcher)
  }
  return matcher
}

function compile(type: string | undefined, bindings: readonly StoredBinding[]): Matcher {
  if (type === 'fanout') return () => bindings
  if (type === 'headers') return (_, headers) => bindings.filter((binding) => matchesHeaders(argumentsOf(binding), headers))
  const byKey = Map.groupBy(bindings, ({ routingKey }) => routingKey)
  if (type === 'direct') return (key) => byKey.get(key) ?? []
  const patterns = [...byKey].filter(([key]) => /[*#]/.test(key)).map(([key, own]) => ({ pattern: wordsOf(key), own }))
  return (key) => {
    const words = wordsOf(key)
    return [...(byKey.get(key) ?? []), ...patterns.filter(({ pattern }) => matchesTopic(pattern, words)).flatMap(({ own }) => own)]
  }
}

function wordsOf(key: string): string[] {
  return key === '' ? [] : key.split('.')
}

/** Backtracks only to the last `#`, so that no pattern takes exponential time. */
function matchesTopic(pattern: readonly string[], words: readonly string[]): boolean {
  let [at, afterHash, hashEnd] = [0, -1, 0]
  for (let word = 0; word < words.length;) {
    if (pattern[at] === '#') [afterHash, hashEnd] = [++at, word]
    else if (pattern[at] === '*' || pattern[at] === words[word]) [at, word] = [at + 1, word + 1]
    else if (afterHash >= 0) [at, word] = [afterHash, ++hashEnd]
    else return false
  }
  return pattern.slice(at).every((rest) => rest === '#')
}

function matchesHeaders(table: FieldTable, headers: Headers): boolean {
  const mode = textOf(table.get('x-match')) ?? 'all'
  const conditions = [...table].filter(([name]) => (mode.endsWith('-with-x') ? name !== 'x-match' : !name.startsWith('x-')))
  const isMet = ([name, field]: [string, FieldValue]): boolean =>
    headers?.has(name) === true && (field.type === 'V' || isSameField(field, headers.get(name)))
  return mode.startsWith('any') ? conditions.some(isMet) : conditions.every(isMet)
}
