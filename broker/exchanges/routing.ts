/** Finds the queues that a message reaches. Pure. */
import type { MetadataImage } from '../../controller/metadata/image.ts'
import { type Exchange, findExchange, findQueue } from '../../controller/metadata/topology-lookup.ts'
import { DELAY_MAX_MS } from '../../protocol/records/delays.ts'
import type { StoredBinding, StoredQueue } from '../../protocol/gen/tidemark/v1/topology.ts'
import type { Access } from '../access/access.ts'
import { DELAYED_TYPE } from './arguments.ts'
import { BindingIndex, type Bindings, type Spend } from './binding-index.ts'
import { argumentsOf, isSameField, itemsOf, scalarText } from './fields.ts'
import { textOf } from './operations/text-fields.ts'
import type { FieldTable, FieldValue } from './message.ts'
import { resourceOf } from './names.ts'
import { ExchangeError } from './operations/exchange-error.ts'
import { isReplyAddress } from './replies.ts'

type Headers = FieldTable | undefined

/** Limits the search for the `CC` and `BCC` keys of one message to some tens of milliseconds. */
const STEPS_MAX = 5_000_000

interface Route {
  readonly queues: ReadonlyMap<StoredQueue, number>
  /** The resources that the keys name at the default exchange, whether or not they exist. */
  readonly addressed: readonly string[]
}

/** The bindings of the exchanges that visit all of them for each message. An array is faster to iterate. */
const LISTS = new WeakMap<Bindings, readonly StoredBinding[]>()

/** The route of the last message without headers or to the default exchange, which ignores them. Consecutive messages usually share it. */
const LAST_ROUTES = new WeakMap<MetadataImage, Route & { readonly virtualHost: string; readonly exchange: string; readonly key: string }>()

/**
 * Returns each queue once, with the delay of the message in milliseconds. Bindings were authorized when they were made. The default exchange
 * has none, even as an alternate exchange, so `sender` needs `write` on each queue that the keys name there.
 */
export function route(
  image: MetadataImage,
  virtualHost: string,
  exchange: string,
  keys: readonly string[],
  headers: Headers,
  sender: Pick<Access, 'check'>,
): Route['queues'] {
  const { queues, addressed } = cachedRoute(image, virtualHost, exchange, keys, headers)
  for (const resource of addressed) sender.check('write', 'topic', resource)
  return queues
}

function cachedRoute(image: MetadataImage, virtualHost: string, exchange: string, keys: readonly string[], headers: Headers): Route {
  const [key] = keys
  if (key === undefined || keys.length > 1 || (exchange !== '' && (headers?.size ?? 0) > 0))
    return findRoute(image, virtualHost, exchange, new Set(keys), headers)
  const last = LAST_ROUTES.get(image)
  if (last?.key === key && last.exchange === exchange && last.virtualHost === virtualHost) return last
  const { queues, addressed } = findRoute(image, virtualHost, exchange, new Set(keys), headers)
  const found = { virtualHost, exchange, key, queues, addressed }
  LAST_ROUTES.set(image, found)
  return found
}

function findRoute(image: MetadataImage, virtualHost: string, exchange: string, keys: ReadonlySet<string>, headers: Headers): Route {
  const queues = new Map<StoredQueue, number>()
  const addressed: string[] = []
  const spend = stepLimit()
  const reach = (resource: string, delayMs: number): void => {
    const queue = findQueue(image, resource)
    if (queue !== undefined && !queues.has(queue)) queues.set(queue, delayMs)
  }
  // The loop also visits the exchanges that it adds, each once.
  const visited = new Map<string, number>().set(resourceOf(virtualHost, exchange), 0)
  for (const [resource, earlierMs] of visited) {
    const found = resource === '' ? undefined : findExchange(image, resource)
    if (found === undefined) {
      if (resource !== resourceOf(virtualHost, '')) continue
      for (const key of keys) if (!isReplyAddress(key)) addressed.push(resourceOf(virtualHost, key))
      for (const queue of addressed) reach(queue, earlierMs)
      continue
    }
    const delayMs = found.type === DELAYED_TYPE ? delayOf(headers) : earlierMs
    const bindings = image.topology.bindingsFrom.get(resource)
    const matches = bindings === undefined ? [] : matchesOf(routingTypeOf(found), bindings, keys, headers, spend)
    for (const { destination, toExchange } of matches) {
      if (toExchange) visited.set(destination, delayMs)
      else reach(destination, delayMs)
    }
    const alternate = matches.length === 0 ? textOf(argumentsOf(found).get('alternate-exchange')) : undefined
    if (alternate !== undefined) visited.set(resourceOf(virtualHost, alternate), delayMs)
  }
  return { queues, addressed }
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

function stepLimit(): Spend {
  let left = STEPS_MAX
  return (steps) => {
    left -= steps
    if (left < 0)
      throw new ExchangeError('PRECONDITION_FAILED', 'the CC and BCC keys of the message take too long to route; use fewer or shorter keys')
  }
}

/** Returns each binding once, however many keys it matches. */
function matchesOf(
  type: string | undefined,
  bindings: Bindings,
  keys: ReadonlySet<string>,
  headers: Headers,
  spend: Spend,
): readonly StoredBinding[] {
  if (type === 'direct') return BindingIndex.of(bindings).equalTo(keys, spend)
  if (type === 'topic') return BindingIndex.of(bindings).matching(keys, spend)
  const all = LISTS.get(bindings) ?? [...bindings.values()]
  LISTS.set(bindings, all)
  return type === 'fanout' ? all : all.filter((binding) => matchesHeaders(argumentsOf(binding), headers))
}

function matchesHeaders(table: FieldTable, headers: Headers): boolean {
  const mode = textOf(table.get('x-match')) ?? 'all'
  const conditions = [...table].filter(([name]) => (mode.endsWith('-with-x') ? name !== 'x-match' : !name.startsWith('x-')))
  const isMet = ([name, field]: [string, FieldValue]): boolean =>
    headers?.has(name) === true && (field.type === 'V' || isSameField(field, headers.get(name)))
  return mode.startsWith('any') ? conditions.some(isMet) : conditions.every(isMet)
}
